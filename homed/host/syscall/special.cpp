// SPDX-License-Identifier: Apache-2.0
// Calls of which the host must know more than the shapes of their arguments: they make or end processes, they concern
// both kernels, or they would touch what is ours (the engine's descriptors at home).
#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <linux/close_range.h>
#include <linux/magic.h>
#include <linux/sched.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysinfo.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>

#include "homed/host/memory/advice.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/visit.h"
#include "lib/base/patience.h"

namespace omig::host {
namespace {

constexpr milliseconds kEarTimeout{5'000};

// Path, arguments and environment, each NUL-terminated; `exec` gets how many there are. 0, or the call's error.
long read_exec_strings(GuestMemory& memory, u64 path_at, u64 argv_at, u64 envp_at, wire::Exec* exec,
                       std::string* strings) {
  constexpr size_t kMaxStrings = 6u << 20;  // the kernel's own limit is a quarter of the stack
  std::string one;
  if (const long error = memory.read_string(GuestAddr{path_at}, &one, 4096); error != 0) return error;
  strings->append(one).push_back('\0');
  for (const auto& [list, count] : {std::pair{argv_at, &exec->argc}, std::pair{envp_at, &exec->envc}}) {
    for (u64 p = list; p != 0; p += 8) {
      u64 pointer = 0;
      if (!memory.read(GuestAddr{p}, &pointer, sizeof pointer)) return -EFAULT;
      if (pointer == 0) break;
      const long error = memory.read_string(GuestAddr{pointer}, &one, 128 * 1024);
      if (error != 0 || strings->size() + one.size() > kMaxStrings) return error == -EFAULT ? -EFAULT : -E2BIG;
      strings->append(one).push_back('\0');
      ++*count;
    }
  }
  return 0;
}

}  // namespace

bool Visit::special(const std::shared_ptr<GuestThread>& t, const seccomp_notif& n, const syscalls::Row& row,
                    u64 args[6], WorkerBuffers& buffers) {
  (void)buffers;
  switch (row.nr) {
    case SYS_exit: {
      const u64 status = args[0];
      {
        const std::lock_guard lock(mutex_);
        t->guest->parted = true;
      }
      if (threads_of(*t->guest).size() == 1) close_account(*t);
      // Whoever joins this thread must not find it alive at home: its link ends with it.
      begin_call(*t, false);
      send_frame(t->link, wire::Type::exit_thread, ++t->seq, &status, sizeof status);
      pollfd end{t->link.get(), POLLRDHUP, 0};
      poll(&end, 1, 1000);
      end_call(*t);
      answer_continue(n.id);
      if (t->tid == t->guest->pid) see_first_thread_end(t);
      return true;
    }
    case SYS_exit_group: {
      const u64 status = args[0];
      {
        const std::lock_guard lock(mutex_);
        t->guest->ending = t->guest->parted = true;
        t->guest->last_word = t;
      }
      close_account(*t);
      send_frame(t->link, wire::Type::exit_group, ++t->seq, &status, sizeof status);
      kill(t->guest->pid, SIGKILL);
      return true;
    }
    case SYS_execve:
    case SYS_execveat: return special_exec(t, n);
    case SYS_kill:
    case SYS_tkill:
    case SYS_tgkill:
    case SYS_rt_sigqueueinfo:
    case SYS_rt_tgsigqueueinfo: return special_kill(t, n);
    case SYS_mmap: return special_mmap(t, n);
    case SYS_madvise:
      if (changes_mapping(args[2])) {
        const std::lock_guard lock(mutex_);
        t->guest->header.advised = 1;
      }
      answer_continue(n.id);
      return true;
    case SYS_mbind:  // OpenBLAS says of each buffer that no node is named
      if (args[3] == 0 || args[4] <= 1)
        answer_continue(n.id);
      else
        request_home(t, n.id, "needs mbind");
      return true;
    case SYS_msync: answer_continue(n.id); return true;  // of a file that home has: see needs_segments_home
    case SYS_rt_sigaction: return special_sigaction(t, n);
    case SYS_prctl: return special_prctl(t, n);
    case SYS_arch_prctl: return special_arch_prctl(t, n);
    case SYS_close_range: return special_close_range(t, n);
    case SYS_open:
    case SYS_openat: return special_open(t, n);
    case SYS_clock_gettime: return special_cpu_clock(t, n);
    case SYS_nanosleep:
    case SYS_clock_nanosleep: return special_sleep(t, n);
    case SYS_getrusage: return special_rusage(t, n);
    case SYS_restart_syscall:
      // After a local wait the kernel restarts it by itself; a sleep that began at home is finished by the deputy.
      if (t->restart_at_home) return false;
      answer_continue(n.id);
      return true;
    default: return false;
  }
}

// Signals that come from now on belong to the new program, which is born at home. False: the deputy is gone.
bool Visit::leave_signals_home(Guest& guest) {
  while (!exclude(guest, ~0ull, kEarTimeout)) {  // the network may be gone for a while
    const std::lock_guard lock(mutex_);
    if (guest.ear_over || guest.ending) return false;
  }
  return true;
}

// Of a path that is to be executed: 0 if there is something, or the error of looking for it. An empty one (execveat) is
// the descriptor's own file.
long Visit::why_no_file(GuestThread& t, i32 dirfd, const char* path) {
  if (*path == '\0') return 0;
  std::vector<u8> input(path, path + strlen(path) + 1);
  input.resize((input.size() + 7) & ~size_t{7});
  const wire::Reloc relocs[] = {{1, 0}, {2, static_cast<u32>(input.size())}};
  input.resize(input.size() + sizeof(struct stat));  // which nobody reads
  begin_call(t, false);
  const long result = home_call(t, SYS_newfstatat, {static_cast<u64>(static_cast<i64>(dirfd)), 0, 0, 0}, input, relocs);
  end_call(t);
  return std::min(result, 0l);
}

// The end of a process' first thread is told to its tracer only when all others have ended (kernel/exit.c,
// delay_group_leader). Until then it is a name without memory that never stops, and the others are the guest.
void Visit::see_first_thread_end(const std::shared_ptr<GuestThread>& t) {
  while (find_thread(t->tid) == t && !has_ended(t->tid, t->tid))
    std::this_thread::sleep_for(std::chrono::microseconds(100));
  const std::lock_guard lock(mutex_);
  if (const auto known = threads_.find(t->tid); known != threads_.end() && known->second == t) leave_behind(t);
}

bool Visit::special_exec(const std::shared_ptr<GuestThread>& t, const seccomp_notif& n) {
  const bool at = n.data.nr == SYS_execveat;
  const u64 path_at = at ? n.data.args[1] : n.data.args[0], argv_at = at ? n.data.args[2] : n.data.args[1],
            envp_at = at ? n.data.args[3] : n.data.args[2];
  wire::Exec exec;
  exec.is_at = at ? 1 : 0;
  exec.dirfd = at ? static_cast<i32>(n.data.args[0]) : AT_FDCWD;
  exec.at_flags = at ? static_cast<u32>(n.data.args[4]) : 0;
  exec.argv_null = argv_at == 0 ? 1 : 0;
  std::string strings;
  GuestMemory memory(*t);
  long error = read_exec_strings(memory, path_at, argv_at, envp_at, &exec, &strings);
  // Shells look for a program by trying to execute it in each directory: what is not there need not be prepared for.
  if (error == 0) error = why_no_file(*t, exec.dirfd, strings.c_str());
  if (error != 0) {
    answer(n.id, error);
    return true;
  }
  if (!leave_signals_home(*t->guest)) return true;
  const auto masks = read_masks(t->status.get());
  if (!masks) return true;
  if ((masks->pending | masks->shared_pending) != 0) {  // they survive an exec, so they must be at home by then
    request_home(t, n.id, "executes a program while signals are pending");
    return true;
  }
  exec.sigmask = masks->blocked;
  exec.ignored = masks->ignored;
  exec.handled = masks->caught;
  std::vector<u8> body(sizeof exec + strings.size());
  memcpy(body.data(), &exec, sizeof exec);
  memcpy(body.data() + sizeof exec, strings.data(), strings.size());
  close_account(*t);
  begin_call(*t, false);
  wire::Reply reply;
  std::vector<u8> output;
  if (!send_frame(t->link, wire::Type::exec, t->call_seq, body.data(), body.size()) ||
      !receive_reply(t->link, t->call_seq, &reply, &output)) {
    deputy_gone(*t->guest);  // it is the new program now: success
    return true;
  }
  end_call(*t);
  exclude(*t->guest, t->guest->ear_excluded, kEarTimeout);
  answer(n.id, reply.ret);
  return true;
}

// The first thread can be sent to as long as the process lives.
bool Visit::lives(const Guest& guest, i32 home_tid) {
  const std::lock_guard lock(mutex_);
  const auto found =
      std::ranges::find_if(guest.threads, [&](const auto& item) { return item.second->home_tid == home_tid; });
  return home_tid == guest.home_pid || (found != guest.threads.end() && !has_ended(guest.pid, found->first));
}

// Signals to oneself stay here, so that they are there before the call returns (raise, abort, pthread_kill).
bool Visit::special_kill(const std::shared_ptr<GuestThread>& t, const seccomp_notif& n) {
  const Guest& guest = *t->guest;
  const u64* args = reinterpret_cast<const u64*>(n.data.args);
  const bool by_thread = n.data.nr == SYS_tgkill || n.data.nr == SYS_rt_tgsigqueueinfo;
  const bool queued = n.data.nr == SYS_rt_sigqueueinfo || n.data.nr == SYS_rt_tgsigqueueinfo;
  const bool to_thread = by_thread || n.data.nr == SYS_tkill;
  const i32 target = static_cast<i32>(by_thread ? args[1] : args[0]);
  const int signal = static_cast<i32>(by_thread ? args[2] : args[1]);
  if (by_thread && static_cast<i32>(args[0]) != guest.home_pid) return false;
  // Whoever has joined a thread finds it gone, though its deputy may live for a moment.
  if (by_thread && signal >= 0 && signal <= 64 && !lives(guest, target)) {
    answer(n.id, -ESRCH);
    return true;
  }
  if (signal <= 0 || signal > 64 || signal == SIGKILL) return false;
  std::shared_ptr<GuestThread> receiver;
  {
    const std::lock_guard lock(mutex_);
    const u64 left = guest.ear_leaves == ~0ull ? guest.ear_excluded : guest.ear_leaves;  // all: it is being moved
    if ((left & (1ull << (signal - 1))) != 0) return false;  // a signalfd at home waits for it
    for (const auto& [tid, other] : guest.threads) {
      if (other->home_tid == target && to_thread) receiver = other;
    }
  }
  if (to_thread ? receiver == nullptr : target != guest.home_pid) return false;
  siginfo_t info{};
  if (queued) {
    GuestMemory memory(*t);
    if (!memory.read(GuestAddr{by_thread ? args[3] : args[2]}, &info, sizeof info)) {
      answer(n.id, -EFAULT);
      return true;
    }
  } else {
    info.si_code = to_thread ? SI_TKILL : SI_USER;
    info.si_pid = guest.home_pid;
    info.si_uid = guest.home_uid;
  }
  info.si_signo = signal;
  if (to_thread) {
    deliver_thread(*receiver, info);
  } else {
    deliver_process(*t->guest, {info});
  }
  answer(n.id, 0);
  return true;
}

// Threads may map the same descriptor at the same time, and the guest's kernel takes what stands at its number just
// then. So all of them have one copy, which holds what each has asked for.
std::shared_ptr<const Fd> Visit::copy_to_map(GuestThread& t, int fd, const struct stat& st, u64 bytes) {
  const std::lock_guard lock(mutex_);
  std::shared_ptr<const Fd> copy;
  for (const auto& [tid, other] : t.guest->threads) {
    const GuestThread::Mapping& m = other->mapping;
    if (m.copy && m.fd == fd && m.device == st.st_dev && m.inode == st.st_ino) copy = m.copy;
  }
  struct stat now {};
  if (!copy)
    copy = std::make_shared<const Fd>(empty_copy(bytes));
  else if (fstat(copy->get(), &now) != 0 ||
           (static_cast<u64>(now.st_size) < bytes && ftruncate(copy->get(), static_cast<off_t>(bytes)) != 0))
    return std::make_shared<const Fd>();
  t.mapping = {fd, st.st_dev, st.st_ino, copy};
  return copy;
}

// A descriptor at home of memory that programs share (homed/process/sharing.h). Who maps it to read waits for what
// others write.
bool Visit::is_in_memory(GuestThread& t, int fd, dev_t device) {
  // Where all files are in memory (a diskless node) that says nothing.
  struct stat root {};
  constexpr u32 kPathBytes = 8;
  const u8 path[kPathBytes + sizeof root] = {'/'};
  const wire::Reloc root_relocs[] = {{1, 0}, {2, kPathBytes}};
  const wire::Out root_out{kPathBytes, sizeof root, 0, 0, ~0u};
  std::vector<u8> answer;
  if (home_call(t, SYS_newfstatat, {static_cast<u64>(AT_FDCWD), 0, 0, 0}, path, root_relocs, {&root_out, 1}, &answer) <
      0)
    return false;
  memcpy(&root, answer.data(), sizeof root);
  if (root.st_dev == device) return false;
  struct statfs fs {};
  const wire::Reloc reloc{1, 0};
  const wire::Out out{0, sizeof fs, 0, 0, ~0u};
  std::vector<u8> output;
  if (home_call(t, SYS_fstatfs, {static_cast<u64>(fd), 0}, {}, {&reloc, 1}, {&out, 1}, &output) < 0) return false;
  memcpy(&fs, output.data(), sizeof fs);
  return fs.f_type == TMPFS_MAGIC || fs.f_type == RAMFS_MAGIC;
}

// Fetches a part of home's file. 0, or the error of reading it.
long Visit::fill_copy(GuestThread& t, int fd, int copy, u64 from, u64 to) {
  std::vector<u8> bytes;
  while (from < to) {
    // Whole pages, for descriptors of direct I/O.
    const u32 want = static_cast<u32>(std::min<u64>(page_up(to - from), 1u << 20));
    const long got = read_home(t, static_cast<u64>(fd), from, want, &bytes);
    if (got <= 0) return got;
    if (pwrite(copy, bytes.data(), bytes.size(), static_cast<off_t>(from)) != got) return -EIO;
    from += static_cast<u64>(got);
  }
  return 0;
}

// A private mapping of a home file: its bytes are fetched into a memfd that takes the descriptor's place for the moment
// of the call, so that the guest's own kernel maps it with all its flags (KERNEL.md 1, ADDFD).
bool Visit::special_mmap(const std::shared_ptr<GuestThread>& t, const seccomp_notif& n) {
  const u64 length = n.data.args[1], prot = n.data.args[2], flags = n.data.args[3], offset = n.data.args[5];
  const int fd = static_cast<i32>(n.data.args[4]);
  constexpr u64 kDroppable = 8;  // MAP_DROPPABLE (Linux 6.11), for the C library's random numbers
  const bool is_private = (flags & MAP_TYPE) == MAP_PRIVATE || (flags & MAP_TYPE) == kDroppable;
  if (is_private && (flags & MAP_ANONYMOUS) != 0) {  // an unusual one (predicates.h)
    if ((flags & MAP_TYPE) == kDroppable || (flags & MAP_GROWSDOWN) != 0) {
      const std::lock_guard lock(mutex_);
      t->guest->header.advised = 1;
    }
    // More than there is of memory is refused by the kernel at once, and home may have more.
    struct sysinfo node {};
    const bool fits = (flags & MAP_NORESERVE) != 0 || (prot & PROT_WRITE) == 0 || sysinfo(&node) != 0 ||
                      length <= (node.totalram + node.totalswap) * node.mem_unit;
    if (fits && (flags & MAP_HUGETLB) == 0)
      answer_continue(n.id);
    else
      request_home(t, n.id, fits ? "needs huge pages" : "asks for more memory than this node has");
    return true;
  }
  if ((flags & MAP_ANONYMOUS) != 0 || (!is_private && (prot & PROT_WRITE) != 0)) {
    request_home(t, n.id, "needs shared memory");
    return true;
  }
  struct stat st {};
  begin_call(*t, false);
  if (const long result = stat_home(*t, fd, &st); result < 0) {
    end_call(*t);
    answer(n.id, result);
    return true;
  }
  const long mode = is_private ? O_RDONLY : home_call(*t, SYS_fcntl, {static_cast<u64>(fd), F_GETFL});
  if (!S_ISREG(st.st_mode) ||
      (!is_private && (mode < 0 || (mode & O_ACCMODE) != O_RDONLY || is_in_memory(*t, fd, st.st_dev)))) {
    end_call(*t);
    request_home(t, n.id, "needs a shared or device mapping");
    return true;
  }
  // Nobody hears of mremap, which makes a mapping longer: a little more is there for it. Behind that the copy ends, for
  // a fault is better than zeros that are not the file's.
  constexpr u64 kMore = 256u << 10;
  const u64 end = std::min(static_cast<u64>(st.st_size), offset + page_up(length) + kMore);
  constexpr u64 kMost = 64u << 20;  // the copy takes the host's memory, and fetching it cannot be interrupted
  if (end > offset && end - offset > kMost) {
    end_call(*t);
    request_home(t, n.id, "maps a large file");
    return true;
  }
  const std::shared_ptr<const Fd> copy = copy_to_map(*t, fd, st, end);
  const Fd& file = *copy;
  const long error = file.valid() ? fill_copy(*t, fd, file.get(), offset, end) : -ENOMEM;
  if (error == -EBADF) {  // open for writing only: natively EACCES
    end_call(*t);
    answer(n.id, -EACCES);
    return true;
  }
  const bool ok = error == 0;
  if (ok) pin_file(*t, n, st, file.get());
  end_call(*t);
  seccomp_notif_addfd add{};
  add.id = n.id;
  add.srcfd = static_cast<u32>(file.get());
  add.newfd = static_cast<u32>(fd);
  add.flags = SECCOMP_ADDFD_FLAG_SETFD;
  if (!ok || ioctl(listener_.get(), SECCOMP_IOCTL_NOTIF_ADDFD, &add) < 0) {
    request_home(t, n.id, "cannot map a file there");
    return true;
  }
  answer_continue(n.id);
  return true;
}

// Home maps the same bytes of the file aside (image.h, Pin). Without that it is private memory after the return.
void Visit::pin_file(GuestThread& t, const seccomp_notif& n, const struct stat& home_file, int copy) {
  constexpr size_t kMostPins = 4096;
  Guest& guest = *t.guest;
  const u64 bytes = page_up(n.data.args[1]), type = n.data.args[3] & MAP_TYPE;
  const int fd = static_cast<i32>(n.data.args[4]);
  struct stat st {};
  if (fstat(copy, &st) != 0 || bytes == 0 || bytes > kPinsBytes) return;
  image::File file;
  file.path = read_home_link(t, fd);
  file.size_bytes = static_cast<u64>(home_file.st_size);
  u64 at = 0;
  {
    const std::lock_guard lock(guest.files_mutex);
    if (guest.pins.size() >= kMostPins || guest.next_pin + bytes > kPinsAddress + kPinsBytes) return;
    at = guest.next_pin;
    guest.next_pin += bytes;
  }
  const long mapped =
      home_call(t, SYS_mmap, {at, bytes, PROT_NONE, type | MAP_FIXED_NOREPLACE, static_cast<u64>(fd), n.data.args[5]});
  if (mapped != static_cast<long>(at)) return;
  const std::lock_guard lock(guest.files_mutex);
  const FileId id{st.st_dev, st.st_ino};
  const image::File* const known = guest.files.find(id);  // another thread's mapping of the same copy
  const i32 index =
      known != nullptr ? static_cast<i32>(known - guest.files.files().data()) : guest.files.adopt(file, id);
  guest.pins.push_back({at, bytes, n.data.args[5], index});
}

// SIGCHLD's action decides at home whether children become zombies; the handler itself runs here.
bool Visit::special_sigaction(const std::shared_ptr<GuestThread>& t, const seccomp_notif& n) {
  wire::KernelSigaction action;
  GuestMemory memory(*t);
  if (n.data.args[1] == 0 || !memory.read(GuestAddr{n.data.args[1]}, &action, sizeof action)) {
    answer_continue(n.id);  // the kernel says what is wrong with it
    return true;
  }
  const wire::Reloc reloc{1, 0};
  begin_call(*t, false);
  home_call(*t, SYS_rt_sigaction, {SIGCHLD, 0, 0, 8}, {reinterpret_cast<const u8*>(&action), sizeof action},
            {&reloc, 1});
  end_call(*t);
  answer_continue(n.id);
  return true;
}

// The permission is the process', at home as here, and tiles are not carried: from then on it stays at home.
bool Visit::special_arch_prctl(const std::shared_ptr<GuestThread>& t, const seccomp_notif& n) {
  constexpr u64 kRequestXcompPerm = 0x1023;
  if (n.data.args[0] == kRequestXcompPerm)
    request_home(t, n.id, "needs arch_prctl");
  else
    answer_continue(n.id);
  return true;
}

bool Visit::special_prctl(const std::shared_ptr<GuestThread>& t, const seccomp_notif& n) {
  constexpr u64 kSetVma = 0x53564d41, kGetTidAddress = 40;
  switch (n.data.args[0]) {
    case PR_SET_NAME: {
      char name[16] = {};
      GuestMemory memory(*t);
      std::string text;
      if (memory.read_string(GuestAddr{n.data.args[1]}, &text, sizeof name) == -EFAULT) {
        answer(n.id, -EFAULT);
        return true;
      }
      text.copy(name, sizeof name - 1);
      const wire::Reloc reloc{1, 0};
      begin_call(*t, false);
      home_call(*t, SYS_prctl, {PR_SET_NAME, 0}, {reinterpret_cast<const u8*>(name), sizeof name}, {&reloc, 1});
      end_call(*t);
      answer_continue(n.id);
      return true;
    }
    case PR_GET_NAME:
    case PR_SET_THP_DISABLE:
    case PR_GET_THP_DISABLE:
    case PR_GET_TSC:
    case kGetTidAddress:
    case kSetVma: answer_continue(n.id); return true;
    case PR_SET_SECCOMP:
    case PR_SET_MM:
    case PR_SET_TSC:
    case PR_SET_FPEMU:
    case PR_SET_UNALIGN:
    case PR_SET_SYSCALL_USER_DISPATCH: request_home(t, n.id, "needs prctl"); return true;
    default: return false;  // credentials, dumpability, subreaper, death signal, timer slack: the process at home
  }
}

// The engine's descriptors at home are not the program's to close. Of an older engine only their range is known.
bool Visit::special_close_range(const std::shared_ptr<GuestThread>& t, const seccomp_notif& n) {
  const u32 first = static_cast<u32>(n.data.args[0]), last = static_cast<u32>(n.data.args[1]);
  const u32 guard_first = t->guest->guard_first, guard_last = t->guest->guard_last;
  u64 flags = n.data.args[2];
  if ((flags & CLOSE_RANGE_UNSHARE) != 0) {
    // The deputy's ear shares the table, and has to go on doing so. Nobody else does if there is but one thread.
    if (threads_of(*t->guest).size() > 1) {
      request_home(t, n.id, "has threads, and unshares its descriptors");
      return true;
    }
    flags &= ~u64{CLOSE_RANGE_UNSHARE};
  } else if (t->guest->knows(wire::kAbleToHide) || first > last || last < guard_first || first > guard_last) {
    return false;
  }
  if (first > last) {
    answer(n.id, -EINVAL);
    return true;
  }
  begin_call(*t, false);
  long result = 0;
  if (t->guest->knows(wire::kAbleToHide)) {
    result = home_call(*t, SYS_close_range, {first, last, flags});
  } else {
    if (first < guard_first) result = home_call(*t, SYS_close_range, {first, std::min(last, guard_first - 1), flags});
    if (result == 0 && last > guard_last)
      result = home_call(*t, SYS_close_range, {std::max(first, guard_last + 1), last, flags});
  }
  end_call(*t);
  answer(n.id, result);
  return true;
}

// A signalfd at home reads pending signals there: the ear must leave them.
void Visit::after_signalfd(GuestThread& t, const seccomp_notif& n, i64 result) {
  if (result < 0) return;
  u64 mask = 0;
  GuestMemory memory(t);
  if (!memory.read(GuestAddr{n.data.args[1]}, &mask, sizeof mask)) return;
  {
    const std::lock_guard lock(mutex_);
    t.guest->ear_excluded |= mask;
    mask = t.guest->ear_excluded;
  }
  exclude(*t.guest, mask, kEarTimeout);
  // What came before that is here, where the signalfd does not see it.
  const auto masks = read_masks(t.status.get());
  if (masks && ((masks->pending | masks->shared_pending) & mask) != 0)
    bring_home(t.guest, "a signalfd is to read signals that are here");
}

}  // namespace omig::host
