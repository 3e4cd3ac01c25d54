// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/restore.h"

#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <linux/capability.h>
#include <linux/seccomp.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <stdexcept>
#include <thread>

#include "homed/host/memory/advice.h"
#include "homed/host/memory/pre_copy.h"
#include "homed/host/ptrace/proc.h"
#include "lib/os/same_cpu.h"
#include "homed/host/sandbox/cell_fds.h"
#include "homed/host/sandbox/sharing_filter.h"
#include "lib/abi/membarrier.h"
#include "lib/abi/userfaultfd.h"
#include "lib/base/scheduling.h"
#include "lib/syscalls/filter.h"

namespace omig::host {
namespace {

// Where the vdso's pages wait until it is known where the program has them: in the slots' range, unused in a guest.
constexpr u64 kAside = kSlotsAddress;
constexpr u64 kMapFlags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED;

std::runtime_error problem(const std::string& what) { return std::runtime_error(what); }

image::VmaKind special_kind(const std::string& path) {
  if (path == "[vdso]") return image::VmaKind::vdso;
  if (path == "[vvar]") return image::VmaKind::vvar;
  if (path == "[vvar_vclock]") return image::VmaKind::vvar_vclock;
  return image::VmaKind::anonymous;
}

bool has_first_thread(const image::Image& image) { return image.threads.front().tid == image.header.pid; }

// The guest's next call that is notified, which is ours.
void let_pass(const Fd& listener) {
  seccomp_notif notification{};
  if (ioctl(listener.get(), SECCOMP_IOCTL_NOTIF_RECV, &notification) != 0) return;
  seccomp_notif_resp response{};
  response.id = notification.id;
  response.flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE;
  ioctl(listener.get(), SECCOMP_IOCTL_NOTIF_SEND, &response);
}

// libseccomp takes milliseconds to compile it: once, and not while anybody is frozen.
const std::vector<sock_filter>& filter_program() {
  static const std::vector<sock_filter> program = syscalls::build_filter();
  return program;
}

// Copies pages into the guest. Writable mappings are written directly, the others through /proc/PID/mem, which may.
class PagePlacer {
 public:
  PagePlacer(pid_t pid, std::span<const image::Vma> vmas) : pid_(pid), vmas_(vmas) {
    mem_ = Fd(open(proc_file(pid, "mem").c_str(), O_RDWR | O_CLOEXEC));
  }

  bool place(u64 address, const u8* bytes, u64 count) {
    while (count > 0) {
      const auto vma =
          std::upper_bound(vmas_.begin(), vmas_.end(), address, [](u64 a, const image::Vma& v) { return a < v.end; });
      if (vma == vmas_.end() || vma->start > address) return false;  // pages outside of any mapping: nonsense
      const u64 part = std::min(count, vma->end - address);
      const bool direct = (vma->prot & PROT_WRITE) != 0;
      const bool done =
          direct ? write_memory(pid_, address, bytes, part)
                 : pwrite(mem_.get(), bytes, part, static_cast<off_t>(address)) == static_cast<ssize_t>(part);
      if (!done) return false;
      address += part;
      bytes += part;
      count -= part;
    }
    return true;
  }

 private:
  pid_t pid_;
  std::span<const image::Vma> vmas_;
  Fd mem_;
};

// MADV_HUGEPAGE cannot be taken back, and would keep a mapping from merging with its neighbours. MADV_COLLAPSE leaves
// no such trace, but needs a page in each huge one. Returns the part of the fresh memory that is ready for it.
Range touch_for_huge_pages(pid_t pid, Range fresh) {
  static const bool are_on_request = read_file("/sys/kernel/mm/transparent_hugepage/enabled").contains("[madvise]");
  const u64 start = (fresh.lower() + kHugePage - 1) / kHugePage * kHugePage;
  u64 end = start;
  for (const u8 zero = 0; are_on_request && end + kHugePage <= fresh.upper() && write_memory(pid, end, &zero, 1);)
    end += kHugePage;
  return {start, end};
}

ReadSome bytes_of(Conversation& from) {
  return [&from](void* to, size_t most) { return from.read_some(to, most); };
}

}  // namespace

void Restore::batch(pid_t tid, std::vector<BatchOp>& ops, const char* what,
                    const std::function<void()>& while_running) {
  size_t failed = 0;
  const long result = run_batch(tid, head_, ops, &failed, while_running);
  if (result < 0) {
    throw problem(fmt::format("cannot rebuild it here: {} (syscall {}): {}", what,
                              failed < ops.size() ? ops[failed].nr : -1, strerror(static_cast<int>(-result))));
  }
}

void Restore::prepare(Ranges inherited) {
  inherited_ = std::move(inherited);
  filter_program();
  const SameCpu together(sandbox_.guest());
  set_mask(sandbox_.guest(), ~0ull);
  const u64 arguments[] = {kAnchorAddress, kWorkBytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED,
                           ~0ull,          0};
  if (const long got = inject_syscall(sandbox_.guest(), head_.gadget, SYS_mmap, arguments);
      got != static_cast<long>(kAnchorAddress)) {
    throw problem(fmt::format("cannot start a guest here: mmap: {}", strerror(static_cast<int>(-got))));
  }
  std::vector<BatchOp> ops;
  u64 spare = kAside;
  for (const MapsLine& line : read_maps(sandbox_.guest())) {
    const u64 bytes = line.end - line.start;
    if (line.start >= kEngineBase && line.start < kEngineEnd) continue;
    if (line.path == "[vsyscall]") continue;
    if (const auto kind = special_kind(line.path); kind != image::VmaKind::anonymous) {
      ops.push_back(op(SYS_mremap, line.start, bytes, bytes, MREMAP_MAYMOVE | MREMAP_FIXED, spare));
      aside_[kind] = spare;
      spare += 0x100000;
      continue;
    }
    for (const Range& r : Ranges(Range(line.start, line.end)) - inherited_)
      ops.push_back(op(SYS_munmap, r.lower(), r.upper() - r.lower()));
  }
  // While it may: the filter lets nobody open one. Its own descriptor is closed with all others (register_threads).
  ops.push_back(op(SYS_userfaultfd, O_CLOEXEC | abi::kUffdUserModeOnly, 0, 0, 0, 0, 0, true));
  batch(sandbox_.guest(), ops, "clearing the room");
  if (ops.back().ret >= 0) write_tracker_ = fd_of(sandbox_.guest(), static_cast<u64>(ops.back().ret));
}

Fd Restore::open_userfaultfd() {
  std::vector<BatchOp> ops{op(SYS_userfaultfd, O_CLOEXEC | abi::kUffdUserModeOnly, 0, 0, 0, 0, 0, true)};
  batch(sandbox_.guest(), ops, "userfaultfd");
  return ops.back().ret >= 0 ? fd_of(sandbox_.guest(), static_cast<u64>(ops.back().ret)) : Fd();
}

// Before it is frozen, the program may map one piece of memory over two of these and what lies between them. The kernel
// makes that one mapping again only if both are of one origin: so neighbours are cut from one.
void Restore::make_ready(std::vector<Preparation> preparations) {
  ready_ = std::move(preparations);
  std::vector<BatchOp> ops;
  const Ranges areas = fresh_areas();
  for (auto first = areas.begin(); first != areas.end();) {
    auto end = std::next(first);
    u64 whole_end = first->upper();
    const auto joins = [&](const Range& r) {
      return r.upper() - first->lower() < unreserved_bytes() &&
             (r.upper() <= kEngineBase || first->lower() >= kEngineEnd) &&
             !boost::icl::intersects(inherited_, Range(first->lower(), r.upper()));
    };
    for (; end != areas.end() && joins(*end); ++end) whole_end = end->upper();
    const u64 bytes = whole_end - first->lower();
    ops.push_back(
        op(SYS_mmap, first->lower(), bytes, PROT_READ | PROT_WRITE, kMapFlags | reservation_of(bytes), ~0ull, 0));
    if (std::next(first) != end)  // the first page that is taken makes it one to the kernel (anon_vma)
      ops.push_back(op(SYS_madvise, first->lower(), kPageSize, kMadvPopulateWrite, 0, 0, 0, true));
    for (auto gap = first++; first != end; gap = first++)
      ops.push_back(op(SYS_munmap, gap->upper(), first->lower() - gap->upper()));
  }
  batch(sandbox_.guest(), ops, "preparing memory");
}

// Fresh memory is what costs most (kernel.md 6), so the guest itself takes it while we write from the beginning. It
// gets huge pages faster than we write. It takes the others from the end backwards, until we meet.
void Restore::populate_during(const std::function<void()>& receive) {
  u64 total = 0;
  for (const Preparation& p : ready_) total += p.used_end - p.used_start;
  const u64 step = std::max<u64>(page_up(total / (kWorkOpsMax / 4)), 32 << 20);
  std::vector<BatchOp> ops, small_pages;
  for (const Preparation& p : ready_) {
    if (boost::icl::contains(inherited_, p.start)) continue;
    if (const Range huge = touch_for_huge_pages(sandbox_.guest(), {p.used_start, p.used_end}); !is_empty(huge))
      ops.push_back(op(SYS_madvise, huge.lower(), length(huge), kMadvCollapse, 0, 0, 0, true));
    for (u64 at = p.used_start; at < p.used_end; at += step)
      small_pages.push_back(op(SYS_madvise, at, std::min(step, p.used_end - at), kMadvPopulateWrite, 0, 0, 0, true));
  }
  ops.insert(ops.end(), small_pages.rbegin(), small_pages.rend());
  if (ops.empty()) return receive();
  batch(sandbox_.guest(), ops, "preparing memory", receive);
}

bool Restore::receive_ahead(Conversation& from) {
  std::vector<image::Vma> areas;
  for (const Preparation& p : ready_) areas.push_back({.start = p.start, .end = p.end, .prot = PROT_READ | PROT_WRITE});
  bool received = false;
  PagePlacer placer(sandbox_.guest(), areas);
  const PlaceRun place = [&](u64 kind, u64 address, std::span<const u8> bytes) {
    return kind == 0 && placer.place(address, bytes.data(), bytes.size());
  };
  populate_during([&] { received = receive_runs(bytes_of(from), place, nullptr, nullptr); });
  return received;
}

// The kernel merges nothing with a mapping that was inherited by fork. One that has grown at home since the offer is
// therefore made anew, with copies of its pages.
void Restore::copy_inherited(const image::Vma& vma, const Ranges& stays) {
  const Ranges parts = stays & Range(vma.start, vma.end);
  const u64 shift = kPinsAddress - vma.start;
  const Ranges pages = pages_in(sandbox_.guest(), parts);
  if (vma.bytes() > kPinsBytes) throw problem("one of its mappings has grown too much during the move");
  std::vector<BatchOp> ops;
  for (const Preparation& p : ready_)
    for (const Range& r : parts& Range(p.start, p.end))
      ops.push_back(op(SYS_mremap, r.lower(), r.upper() - r.lower(), r.upper() - r.lower(),
                       MREMAP_MAYMOVE | MREMAP_FIXED, r.lower() + shift));
  ops.push_back(op(SYS_mmap, vma.start, vma.bytes(), vma.prot, kMapFlags | reservation_of(vma.bytes()), ~0ull, 0));
  batch(sandbox_.guest(), ops, "inherited memory");
  std::vector<u8> buffer(256 << 10);
  for (const Range& r : pages) {
    for (u64 at = r.lower(); at < r.upper(); at += buffer.size()) {
      const u64 bytes = std::min<u64>(buffer.size(), r.upper() - at);
      if (!read_memory(sandbox_.guest(), at + shift, buffer.data(), bytes) ||
          !write_memory(sandbox_.guest(), at, buffer.data(), bytes))
        throw problem(fmt::format("cannot copy its inherited memory: {}", strerror(errno)));
    }
  }
  ops = {op(SYS_munmap, kPinsAddress, kPinsBytes)};
  batch(sandbox_.guest(), ops, "inherited memory");
}

void Restore::place(const image::Image& image, const std::vector<FilePlace>& files) {
  set_limit(sandbox_.guest(), RLIMIT_STACK, {image.header.stack_limit_bytes});
  rlimit descriptors{};
  if (prlimit(sandbox_.guest(), RLIMIT_NOFILE, nullptr, &descriptors) == 0) {
    descriptors.rlim_cur = descriptors.rlim_max;
    prlimit(sandbox_.guest(), RLIMIT_NOFILE, &descriptors, nullptr);
  }
  const rlimit no_core{0, 0};
  prlimit(sandbox_.guest(), RLIMIT_CORE, &no_core, nullptr);

  std::vector<BatchOp> ops;
  const Ranges stays = kept(ready_, image.vmas);
  protected_parts_ = ProtectedParts(image.vmas, inherited_);
  const Ranges mapped = stays + protected_parts_.inherited();
  for (const Range& r : areas_of(ready_) - mapped) ops.push_back(op(SYS_munmap, r.lower(), r.upper() - r.lower()));
  for (const image::Vma& v : image.vmas) {
    const bool shared = (v.flags & (image::kSharedReadOnly | image::kSegment)) != 0;
    const FilePlace place = v.kind == image::VmaKind::file ? files[static_cast<size_t>(v.file)] : FilePlace::none;
    if (v.kind == image::VmaKind::file && place != FilePlace::there && !shared) copied_ += Range(v.start, v.end);
    if (contains(copied_, v.start) || (v.flags & (image::kSegment | image::kRemote)) == image::kSegment)
      copy_gaps_.add_mapping(Range(v.start, v.end));
    if (place != FilePlace::none) {
      const u64 sharing = shared ? MAP_SHARED : MAP_PRIVATE;
      ops.push_back(op(SYS_mmap, v.start, v.bytes(), v.prot, sharing | MAP_FIXED, static_cast<u64>(kCellFiles + v.file),
                       v.offset));
    } else if (v.kind == image::VmaKind::anonymous || v.kind == image::VmaKind::file) {
      const u64 grows = (v.flags & image::kGrowsDown) != 0 ? MAP_GROWSDOWN : 0;
      const auto holds_it = [&](const Preparation& p) { return p.start <= v.start && v.end <= p.end; };
      const bool is_heap = v.start < page_up(image.header.mm.brk) && v.end > image.header.mm.start_brk;
      if (!is_heap && boost::icl::intersects(inherited_ & stays, Range(v.start, v.end)) &&
          std::ranges::none_of(ready_, holds_it))
        copy_inherited(v, stays);
      // What has changed since then is one mapping as at home, for mremap does not take two: all alike.
      u64 reserved_bytes = v.bytes();
      for (const Preparation& p : ready_)
        if (p.start < v.end && p.end > v.start) reserved_bytes = std::min(reserved_bytes, p.end - p.start);
      for (const Range& r : Ranges(Range(v.start, v.end)) - mapped)
        ops.push_back(op(SYS_mmap, r.lower(), r.upper() - r.lower(), v.prot,
                         kMapFlags | grows | reservation_of(reserved_bytes), ~0ull, 0));
    } else {
      if (!moves_vdso_) continue;
      const auto from = aside_.find(v.kind);
      if (from == aside_.end()) throw problem("a different kernel runs here (vdso)");
      ops.push_back(op(SYS_mremap, from->second, v.bytes(), v.bytes(), MREMAP_MAYMOVE | MREMAP_FIXED, v.start));
    }
    add_advice(v, &ops);
  }
  protected_parts_.unprotect(&ops);
  // PR_SET_MM_MAP (struct prctl_mm_map): brk, arguments, environment, auxv.
  struct {
    image::MmMap mm;
    u64 auxv;
    u32 auxv_bytes;
    u32 exe_fd;
  } map{image.header.mm, kWorkData + 0x200, image.header.auxv_bytes, ~0u};
  write_memory(sandbox_.guest(), kWorkData, &map, sizeof map);
  write_memory(sandbox_.guest(), kWorkData + 0x200, image.header.auxv, sizeof image.header.auxv);
  ops.push_back(op(SYS_prctl, PR_SET_MM, PR_SET_MM_MAP, kWorkData, sizeof map, 0));
  // While it has one thread: with more the kernel waits for all processors.
  for (const u32 command : abi::kRegistrations)
    if ((image.header.barriers & command) != 0) ops.push_back(op(SYS_membarrier, command, 0, 0, 0, 0, 0, true));
  const SameCpu together(sandbox_.guest());
  batch(sandbox_.guest(), ops, "address space");
}

namespace {

// A private mapping of this node's empty copy shows what is written to that. (Others are open for reading only.)
bool place_in_file(std::span<const Fd> files, const Segments& segments, std::span<const image::Vma> vmas,
                   PagePlacer& placer, u64 address, std::span<const u8> bytes) {
  const auto v = std::ranges::upper_bound(vmas, address, {}, [](const image::Vma& vma) { return vma.end; });
  if (v == vmas.end() || v->start > address || v->end - address < bytes.size() || v->kind != image::VmaKind::file)
    return false;
  const auto segment = segments.find(v->file);
  const Fd& file = segment != segments.end() ? segment->second : files[static_cast<size_t>(v->file)];
  if (!file) return placer.place(address, bytes.data(), bytes.size());  // there was no room for a copy: it is memory
  const auto at = static_cast<off_t>(v->offset + (address - v->start));
  return pwrite(file.get(), bytes.data(), bytes.size(), at) == static_cast<ssize_t>(bytes.size());
}

}  // namespace

bool Restore::receive_pages(Conversation& from, const image::Image& image, const Segments& segments,
                            std::span<const Fd> files, Ranges* guards) {
  Ranges gone;
  PagePlacer placer(sandbox_.guest(), image.vmas);
  const PlaceRun place = [&](u64 kind, u64 address, std::span<const u8> bytes) {
    // A shared mapping that is read-only takes its pages only through its file.
    const auto v = std::ranges::upper_bound(image.vmas, address, {}, &image::Vma::end);
    const bool is_shared = v != image.vmas.end() && v->kind == image::VmaKind::file &&
                           (v->flags & image::kSharedReadOnly) != 0;
    if (kind == 0 && !is_shared) {
      protected_parts_.note_pages(Range(address, address + bytes.size()));
      if (contains(copied_, address)) copy_gaps_.add(Range(address, address + bytes.size()));
      return placer.place(address, bytes.data(), bytes.size());
    }
    return kind == image::kRunSegment ? place_in_segment(segments, image.home_vmas, address, bytes)
                                      : place_in_file(files, segments, image.vmas, placer, address, bytes);
  };
  if (!receive_runs(bytes_of(from), place, &gone, guards)) return false;
  std::vector<BatchOp> ops;
  protected_parts_.protect(&ops);
  gone &= kept(ready_, image.vmas);
  for (const Range& r : gone) ops.push_back(op(SYS_madvise, r.lower(), r.upper() - r.lower(), MADV_DONTNEED));
  batch(sandbox_.guest(), ops, "memory");
  return true;
}

std::map<i32, pid_t> Restore::make_threads(const image::Image& image) {
  for (size_t i = has_first_thread(image) ? 1 : 0; i < image.threads.size(); ++i) {
    ThreadStart start{image.threads[i].tid, 0, kWorkStackTop - 0x10000, 0};
    write_memory(sandbox_.guest(), kWorkData, &start, sizeof start);
    if (!run_until_trap(sandbox_.guest(), head_.clone_thread, kWorkData, 0))
      throw problem("the guest died while making threads");
    read_memory(sandbox_.guest(), kWorkData, &start, sizeof start);
    if (start.ret < 0)
      throw problem(fmt::format("cannot make thread {}: {}", start.tid, strerror(static_cast<int>(-start.ret))));
  }
  std::map<i32, pid_t> tids;
  for (const pid_t tid : read_tasks(sandbox_.guest())) {
    if (tid != sandbox_.guest()) {
      int status = 0;
      if (waitpid(tid, &status, __WALL) != tid || !WIFSTOPPED(status))
        throw problem("a guest thread died at its start");
    }
    tids[inner_pid(tid)] = tid;
  }
  for (const image::Thread& t : image.threads) {
    if (!tids.contains(t.tid)) throw problem(fmt::format("thread {} did not get its number", t.tid));
  }
  return tids;
}

void Restore::register_threads(const image::Image& image, const std::map<i32, pid_t>& tids) {
  struct ThreadData {
    u64 altstack[3];
    char name[16];
    __user_cap_header_struct header;
    __user_cap_data_struct none[2];
  };
  image::Thread stands_in;
  stands_in.tid = image.header.pid;
  memcpy(stands_in.name, image.threads.front().name, sizeof stands_in.name);
  std::vector<const image::Thread*> threads;
  if (!has_first_thread(image)) threads.push_back(&stands_in);
  for (const image::Thread& t : image.threads) threads.push_back(&t);
  for (size_t i = threads.size(); i-- > 0;) {  // the leader last
    const image::Thread& t = *threads[i];
    ThreadData data{};
    data.altstack[0] = t.altstack_sp;
    data.altstack[1] = static_cast<u32>(t.altstack_flags & ~1);
    data.altstack[2] = t.altstack_bytes;
    memcpy(data.name, t.name, sizeof data.name);
    data.header.version = _LINUX_CAPABILITY_VERSION_3;
    write_memory(sandbox_.guest(), kWorkData, &data, sizeof data);
    std::vector<BatchOp> ops;
    if (t.robust_list != 0) ops.push_back(op(SYS_set_robust_list, t.robust_list, t.robust_bytes));
    ops.push_back(op(SYS_set_tid_address, t.clear_child_tid));
    if ((t.altstack_flags & 2) == 0 && t.altstack_bytes != 0) ops.push_back(op(SYS_sigaltstack, kWorkData, 0));
    ops.push_back(op(SYS_prctl, PR_SET_NAME, kWorkData + offsetof(ThreadData, name)));
    if (i == 0) {
      constexpr u64 kActionsAt = kWorkData + 0x1000;
      write_memory(sandbox_.guest(), kActionsAt, image.header.actions, sizeof image.header.actions);
      for (int signal = 1; signal <= 64; ++signal) {
        const wire::KernelSigaction& action = image.header.actions[signal - 1];
        if (signal == SIGKILL || signal == SIGSTOP || (action.handler == 0 && action.flags == 0)) continue;
        const u64 at = kActionsAt + static_cast<u64>(signal - 1) * sizeof action;
        ops.push_back(op(SYS_rt_sigaction, static_cast<u64>(signal), at, 0, 8));
      }
      const image::ProfilingTimers& timers = image.extras.profiling;
      constexpr u64 kTimersAt = kWorkData + 0x800;
      for (u64 n = 0; n < timers.size(); ++n) {
        const u64 at = kTimersAt + n * sizeof timers[n];
        if (timers[n].is_armed() && write_memory(sandbox_.guest(), at, &timers[n], sizeof timers[n]))
          ops.push_back(op(SYS_setitimer, ITIMER_VIRTUAL + n, at, 0));
      }
      for (const u64 capability : kGuestCapabilities) ops.push_back(op(SYS_prctl, PR_CAPBSET_DROP, capability));
      ops.push_back(op(SYS_prctl, PR_SET_SECUREBITS, 0x2f | 0xc0, 0, 0, 0, 0, true));
      ops.push_back(op(SYS_close_range, 0, ~0u, 0));
      // A core_pattern that names a program has this node's root run it, whatever RLIMIT_CORE says (core(5)).
      ops.push_back(op(SYS_prctl, PR_SET_DUMPABLE, 0));
    }
    ops.push_back(op(SYS_capset, kWorkData + offsetof(ThreadData, header), kWorkData + offsetof(ThreadData, none)));
    ops.push_back(op(SYS_prctl, PR_SET_NO_NEW_PRIVS, 1));
    batch(tids.at(t.tid), ops, "thread registrations");
  }
}

Fd Restore::install_filter(const image::Image& image, bool has_remote_slots) {
  const SharingFilter sharing(image.vmas, has_remote_slots);
  std::vector<sock_filter> program = sharing.program();
  if (sharing.is_full()) {
    std::vector map{op(SYS_mmap, kTrampoline, kPageSize, PROT_READ | PROT_WRITE | PROT_EXEC, kMapFlags, ~0ull, 0)};
    batch(sandbox_.guest(), map, "the trampoline");
  }
  std::ranges::copy(copy_gaps_.program(), std::back_inserter(program));
  program.insert(program.end(), filter_program().begin(), filter_program().end());
  struct {
    u16 length;
    u8 padding[6];
    u64 filter;
  } header{static_cast<u16>(program.size()), {}, kWorkData + 0x100};
  write_memory(sandbox_.guest(), kWorkData, &header, sizeof header);
  write_memory(sandbox_.guest(), kWorkData + 0x100, program.data(), program.size() * sizeof(sock_filter));
  const u64 flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_TSYNC | SECCOMP_FILTER_FLAG_TSYNC_ESRCH |
                    SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
  std::vector<BatchOp> ops = {op(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, kWorkData)};
  batch(sandbox_.guest(), ops, "seccomp filter");
  Fd listener = fd_of(sandbox_.guest(), static_cast<u64>(ops[0].ret));
  if (!listener) throw problem(fmt::format("taking the filter's listener: {}", strerror(errno)));
  // The guest must not keep its own copy: it would hang instead of die when this host does (kernel.md 1). The close is
  // itself notified.
  std::vector<BatchOp> close_ops = {op(SYS_close, static_cast<u64>(ops[0].ret))};
  batch(sandbox_.guest(), close_ops, "closing the listener", [&] { let_pass(listener); });
  return listener;
}

// From then on the kernel writes to an address that the program has chosen, and jumps to another (rseq(2)): into our
// batches, or into the filter, were they still to come. So it is a thread's last call, and no instruction follows it.
void Restore::register_rseq(pid_t tid, const image::Thread& thread) {
  const u64 arguments[] = {thread.rseq, thread.rseq_bytes, 0, thread.rseq_signature};
  if (const long result = inject_syscall(tid, head_.gadget, SYS_rseq, arguments); result < 0)
    throw problem(fmt::format("cannot rebuild it here: rseq: {}", strerror(static_cast<int>(-result))));
}

void Restore::load_registers(const image::Image& image, const std::map<i32, pid_t>& tids) {
  ignore_sigtrap_again(sandbox_.guest(), head_, image.header.actions[SIGTRAP - 1]);
  for (const image::Thread& t : image.threads) {
    const pid_t tid = tids.at(t.tid);
    if (t.rseq != 0) register_rseq(tid, t);
    user_regs_struct regs = t.regs;
    regs.orig_rax = ~0ull;
    if (!set_registers(tid, regs) || !set_xsave(tid, t) || !set_mask(tid, t.sigmask)) {
      throw problem(fmt::format("cannot load the registers of thread {}: {}", t.tid, strerror(errno)));
    }
    schedule_as(tid, {t.nice, t.policy});
  }
}

void Restore::end_first_thread(const image::Image& image, const Fd& listener) {
  if (has_first_thread(image)) return;
  const u64 status = 0;  // home's process has the true one
  set_mask(sandbox_.guest(), ~0ull);
  if (!prepare_injection(sandbox_.guest(), head_.gadget, SYS_exit, {&status, 1}, 0) ||
      ptrace(PTRACE_CONT, sandbox_.guest(), 0, 0) != 0)
    throw problem("the guest died while its threads were made");
  let_pass(listener);
  while (!has_ended(sandbox_.guest(), sandbox_.guest())) std::this_thread::sleep_for(std::chrono::microseconds(100));
}

}  // namespace omig::host
