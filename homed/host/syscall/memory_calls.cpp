// SPDX-License-Identifier: Apache-2.0
// Calls that map memory or change what a mapping is, as far as the filter does not let them run here.
#include <fcntl.h>
#include <linux/magic.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/sysinfo.h>

#include "homed/host/coherence/copy_checks.h"
#include "homed/host/memory/advice.h"
#include "homed/host/net/descriptor_room.h"
#include "homed/host/platform/guard_regions.h"
#include "homed/host/platform/messages.h"
#include "homed/host/platform/registers.h"
#include "homed/host/process/home_room.h"
#include "homed/host/store/paged_files.h"
#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/handlers.h"
#include "homed/host/syscall/remote_mmap.h"
#include "homed/process/named_files.h"
#include "lib/abi/membarrier.h"

namespace omig::host::handlers {
namespace {

constexpr u64 kMapDroppable = 8;  // Linux 6.11 has this type for the C library's random numbers.

// Nobody hears of mremap, which makes a mapping longer, so a little more of the file is within reach. Behind that a
// fault is better than zeros that are not the file's.
constexpr u64 kMore = 2 * PagedFiles::kReadAhead;
// Up to this size a copy is cheaper than a round trip for each fault.
constexpr u64 kMostUnpaged = 512U << 10;

struct Mapping {
  explicit Mapping(const Request& request)
      : length(request.args[1]),
        prot(request.args[2]),
        flags(request.args[3]),
        fd(request.fd_arg(4)),
        offset(request.args[5]) {}

  u64 type() const { return flags & MAP_TYPE; }
  bool is_private() const { return type() == MAP_PRIVATE || type() == kMapDroppable; }
  bool has(u64 flag) const { return (flags & flag) != 0; }

  u64 length, prot, flags;
  HomeFd fd;
  u64 offset;
};

// Allocators try this before they take ordinary pages, and few machines have set any huge pages aside.
Verdict map_huge_pages(Request& request, const Mapping& mapping) {
  static constexpr const char* kReason = "it needs huge pages";
  if ((mapping.flags & ~u64{MAP_POPULATE}) != (MAP_PRIVATE | MAP_ANONYMOUS | MAP_HUGETLB) || mapping.length == 0 ||
      mapping.length >= kEndOfAddresses || mapping.offset != 0 || !request.guest().can_post())
    return Verdict::go_home(kReason);
  if (!request.may_block) return Verdict::needs_worker();
  const auto is_zero = [&](const char* path) { return request.home.read_file(path) == "0\n"; };
  return is_zero("/proc/sys/vm/nr_hugepages") && is_zero("/proc/sys/vm/nr_overcommit_hugepages")
             ? Verdict::answer(-ENOMEM)
             : Verdict::go_home(kReason);
}

// The filter sends only the unusual ones here (predicates.h).
Verdict map_anonymous(Request& request, const Mapping& mapping) {
  if (mapping.has(MAP_HUGETLB)) return map_huge_pages(request, mapping);
  if (mapping.type() == kMapDroppable || mapping.has(MAP_GROWSDOWN)) request.guest().has_advised_mappings = true;
  // The kernel refuses at once more than there is of memory, and home may have more.
  struct sysinfo node{};
  const bool fits = mapping.has(MAP_NORESERVE) || (mapping.prot & PROT_WRITE) == 0 || sysinfo(&node) != 0 ||
                    mapping.length <= (node.totalram + node.totalswap) * node.mem_unit;
  return fits ? Verdict::run_here() : Verdict::go_home("it asks for more memory than this node has");
}

// Programs talk through files in memory (homed/process/sharing.h), so who maps one waits for what others write. Where
// all files are in memory, as on a diskless node, that says nothing.
bool is_in_memory(Deputy& home, HomeFd fd, dev_t device) {
  struct stat root{};
  struct statfs system{};
  return home.stat(HomeFd{AT_FDCWD}, "/", &root) >= 0 && root.st_dev != device && home.statfs(fd, &system) >= 0 &&
         (system.f_type == TMPFS_MAGIC || system.f_type == RAMFS_MAGIC);
}

bool is_watched(const Request& request) { return request.shared_copy && request.shared_copy->name; }

// A shared mapping is as good as a copy only if nothing can be written through it.
bool can_be_copied(const Request& request, const Mapping& mapping, const struct stat& status) {
  Deputy& home = request.home;
  if (!S_ISREG(status.st_mode)) return false;
  if (mapping.is_private() || is_watched(request)) return true;
  const long mode = home.call(SYS_fcntl, {mapping.fd, F_GETFL});
  return mode >= 0 && (mode & O_ACCMODE) == O_RDONLY && !is_in_memory(home, mapping.fd, status.st_dev);
}

bool is_read_only(const Request& request, HomeFd fd) {
  if (const auto file = cached::table_of(request).find(fd); file && file->type == OpenFile::Type::file)
    return !file->is_writable();
  return (request.home.call(SYS_fcntl, {fd, F_GETFL}) & O_ACCMODE) == O_RDONLY;
}

// The guest maps a copy, so no kernel sees that the file is on a `noexec` mount. Most libraries need no question.
bool is_execution_forbidden(const Request& request, const Mapping& mapping, const Walk& walk) {
  if ((mapping.prot & PROT_EXEC) == 0 ||
      (walk.is_stable() && (walk.attributes.execute_error == 0 || is_installed_file(walk.node->path))))
    return false;
  struct statfs system{};
  return request.home.statfs(mapping.fd, &system) >= 0 && (system.f_flags & ST_NOEXEC) != 0;
}

// The lock or lease lasts as long as a mapping that was made through the descriptor.
bool locks_open_file(const Request& request) {
  const auto command = static_cast<u32>(request.args[1]);
  return request.row.nr == SYS_flock ||
         (request.row.nr == SYS_fcntl && (command == F_OFD_SETLK || command == F_OFD_SETLKW || command == F_SETLEASE));
}

// The host keeps each copy open for as long as the guest keeps its file.
constexpr const char* kNoDescriptorForCopy = "its host has too few descriptors to map a file (homed's ulimit -Hn)";

// Returns 0, or the error of reading home's file.
long fill_copy(Deputy& home, HomeFd fd, int copy, u64 from, u64 to) {
  constexpr u64 kAtOnce = 1U << 20;
  syscalls::Bytes bytes;
  while (from < to) {
    bytes.resize(std::min(page_up(to - from), kAtOnce));  // A descriptor of direct I/O reads whole pages only.
    const long got = home.read(fd, from, bytes);
    if (got <= 0) return got;
    if (pwrite(copy, bytes.data(), static_cast<size_t>(got), static_cast<off_t>(from)) != got) return -EIO;
    from += static_cast<u64>(got);
  }
  return 0;
}

struct PinPlan {
  u64 offset = 0;
  u64 bytes = 0;
  std::string known_path;
  std::string digest_hex;  // With this the next node can map a copy of its own.
  bool is_paged = false;
  std::shared_ptr<OpenFile> posted_for;
};

// Home maps the same bytes of the file aside (image.h, Pin). Without that they are private memory after the return.
// Returns 0 or an error.
long pin_file(const Request& request, const Mapping& mapping, const struct stat& home_file,
              const std::shared_ptr<const Fd>& copy, const PinPlan& plan) {
  GuestFiles& files = request.guest().files;
  struct stat status{};
  request.thread.mapped_copy = copy;
  if (fstat(copy->get(), &status) != 0) return -ENOMEM;
  const FileId id = plan.is_paged ? FileId{status.st_dev, status.st_ino} : id_in_maps(copy->get(), status);
  request.guest().held_files.note_mapping(id, copy);
  if (request.shared_copy) request.guest().shared_copies.add(id, *request.shared_copy);
  const u64 at = plan.bytes != 0 ? files.reserve_pin(plan.bytes).value_or(0) : 0;
  if (at == 0) return -ENOMEM;
  const image::File file{plan.known_path.empty() ? request.home.path_of(mapping.fd) : plan.known_path,
                         static_cast<u64>(home_file.st_size), plan.digest_hex};
  const u64 access = plan.is_paged ? PROT_READ : PROT_NONE;
  const u64 flags = mapping.type() | MAP_FIXED_NOREPLACE;
  if (DescriptorTable& table = cached::table_of(request); plan.posted_for)
    table.post_use(table.lock(plan.posted_for),
                   {SYS_mmap, {at, plan.bytes, access, flags, request.args[4], plan.offset}});
  else if (const long got = request.home.call(SYS_mmap, {at, plan.bytes, access, flags, mapping.fd, plan.offset});
           got != static_cast<long>(at))
    return got < 0 ? got : -ENOMEM;
  const auto type = mapping.is_private() ? image::Pin::Type::private_copy : image::Pin::Type::shared;
  files.add_pin({.address = at, .bytes = plan.bytes, .offset = plan.offset, .type = type}, file, id,
                birth_of(copy->get()), plan.is_paged);
  return 0;
}

// Mapping a stable file fails only at a limit, so nobody has to wait for home's pin.
bool can_post_pin(const Guest& guest, const Mapping& mapping, const Walk& walk) {
  return guest.can_post() && walk.is_stable() && mapping.offset % kPageSize == 0 &&
         mapping.offset < walk.node->size() && guest.account.get().address_space_bytes.soft == RLIM_INFINITY;
}

PinPlan plan_for_copy(const Mapping& mapping) { return {.offset = mapping.offset, .bytes = page_up(mapping.length)}; }

// The pages of a paged file are read from its pin, so that also covers what the kernel reads around them.
PinPlan plan_for_paged(const Mapping& mapping, const Walk& walk) {
  const u64 from = mapping.offset - std::min(mapping.offset, kMore);
  return {.offset = from,
          .bytes = mapping.offset - from + page_up(mapping.length) + kMore,
          .known_path = walk.is_stable() ? walk.node->path : "",
          .is_paged = true};
}

// A checkpoint at home changes the mappings there while the guest runs.
bool can_page(const Guest& guest) {
  return guest.context.paged_files != nullptr && guest.deputy.can(wire::kAbleToReadPins) &&
         protection_interval(guest).count() == 0;
}

Fd open_paged(Request& request, const Walk& walk, const struct stat& status) {
  const PagedFiles::Proof proof{walk.is_stable() && walk.attributes.is_settled != 0,
                                walk.is_stable() && walk.attributes.is_shared == 0 ? walk.node : nullptr};
  Fd paged = request.guest().context.paged_files->open(status, proof);
  if (struct stat own{}; walk.is_stable() && fstat(paged.get(), &own) == 0)
    request.guest().cache.contents.note_paged(own.st_ino, walk.node);
  return paged;
}

// Fetches the mapped bytes into a memfd. Returns nothing if the call can then run here.
std::optional<Verdict> copy_file(Request& request, const Mapping& mapping, const struct stat& status,
                                 const std::shared_ptr<const Fd>& copy, u64* fetched) {
  constexpr u64 kMost = 64U << 20;  // The copy takes the host's memory, and fetching it cannot be interrupted.
  const u64 end = std::min(static_cast<u64>(status.st_size), mapping.offset + page_up(mapping.length) + kMore);
  if (end > mapping.offset && end - mapping.offset > kMost) return Verdict::go_home("it maps a large file");
  const long error = request.guest().files.grow_copy(copy->get(), end)
                         ? fill_copy(request.home, mapping.fd, copy->get(), mapping.offset, end)
                         : -ENOMEM;
  if (error != 0 && error != -EBADF) return Verdict::go_home("it cannot map a file there");
  // Files in /proc and /sys cannot be mapped, and programs then read them instead.
  if (const long refusal = pin_file(request, mapping, status, copy, plan_for_copy(mapping));
      refusal == -ENODEV || refusal == -EIO || refusal == -EACCES || refusal == -EBADF)
    return Verdict::answer(refusal);
  if (error != 0) return Verdict::answer(-EACCES);  // It is open for writing only.
  *fetched = end - std::min(end, mapping.offset);
  return std::nullopt;
}

// A paged file or a copy takes the descriptor's place for the moment of the call, so that the guest's own kernel maps
// it with all its flags (kernel.md 1, ADDFD).
Verdict map_file(Request& request, const Mapping& mapping, u64* fetched) {
  Guest& guest = request.guest();
  const std::shared_ptr<OpenFile> file = cached::table_of(request).find(mapping.fd).file;
  const Walk walk = cached::walk_to(request, file, Need::attributes);
  // If home has found another file, the old bytes go into the very memfd that it maps. So a pin need not wait for them.
  const auto confirm = [&, &table = cached::table_of(request)] {
    if (file && !table.is_confirmed(table.lock(file))) table.confirm(request.home);
  };
  if (!walk.is_stable()) confirm();
  struct stat status = stat_of(walk.attributes.status);
  if (const long error = walk.is_stable() ? 0 : request.home.stat(mapping.fd, &status); error < 0)
    return Verdict::answer(error);
  if (!can_be_copied(request, mapping, status)) return Verdict::go_home("it needs a shared or device mapping");
  if (is_execution_forbidden(request, mapping, walk)) return Verdict::answer(-EPERM);
  // Another thread may be about to map the cache's copy, which stands at the same number.
  if (guest.thread_count() > 1 && file && !cached::table_of(request).lock(file)->mappers.expired())
    return Verdict::go_home("its threads map one file in two ways");
  const bool is_large = can_page(guest) && static_cast<u64>(status.st_size) > kMostUnpaged;
  const std::shared_ptr<const Fd> copy =
      guest.files.copy_to_map(mapping.fd, status, is_large ? open_paged(request, walk, status) : Fd());
  if (guest.context.paged_files != nullptr && guest.context.paged_files->contains(copy->get())) {
    PinPlan plan = plan_for_paged(mapping, walk);
    if (walk.attributes.is_shared == 0 && can_post_pin(guest, mapping, walk)) plan.posted_for = file;
    if (!is_large || mapping.length > kPinsBytes || pin_file(request, mapping, status, copy, plan) != 0)
      return Verdict::go_home("it cannot map a file there");
    confirm();
    *fetched = kMostUnpaged;
    request.is_quiet = walk.is_stable();
  } else {
    confirm();
    if (std::optional<Verdict> refusal = copy_file(request, mapping, status, copy, fetched)) return *refusal;
  }
  ++host_counters.cache_misses;
  if (!is_read_only(request, mapping.fd)) guest.held_files.note_urgent();
  return {.kind = Verdict::Kind::run_here, .descriptor = copy, .descriptor_at = mapping.fd};
}

// Most of a library is used again and again. Of other large files perhaps little is, so only those are stored that need
// not travel. The dynamic loader marks its first mapping of a library.
std::shared_ptr<const Fd> cached_copy(Guest& guest, const Mapping& mapping, const NodePtr& file) {
  constexpr u64 kMostToCompare = 256U << 20;
  const bool may_travel = file->size() <= kMostSmallBytes || mapping.has(MAP_DENYWRITE) ||
                          (file->attributes.is_settled != 0 && !can_page_files(guest));
  return may_travel || file->size() <= kMostToCompare
             ? guest.cache.contents.copy(file, may_travel, seconds_at_home(guest))
             : nullptr;
}

// Each mapping may cost several round trips, and a copy its whole length. Another thread may have learned of a change
// while the copy was being made, and its check did not know that copy yet. The new bytes may tell of changes too.
Verdict review_mapping(Request& request, Verdict verdict, u64 fetched, SteadyClock::time_point began) {
  Guest& guest = request.guest();
  if (verdict.kind != Verdict::Kind::run_here) return verdict;
  if (guest.held_files.count_fetch(fetched, SteadyClock::now() - began))
    return Verdict::go_home("it maps and unmaps files faster than they can be fetched");
  if (guest.shared_copies.has_data() && !request.is_quiet) guest.cache.news().note();
  if (request.shared_copy && request.shared_copy->kind == SharedCopy::Kind::data)
    guest.context.tracer.request_tick(kCheckRecentCopiesEvery);
  else if (!copies_need_check(guest))
    return verdict;
  const std::optional<std::string> outdated = check_copies(request.thread);
  return outdated ? Verdict::go_home(*outdated) : verdict;
}

}  // namespace

bool can_page_files(const Guest& guest) { return can_page(guest) && guest.context.paged_files->is_usable(); }

Verdict map_cached_file(Request& request) {
  const Mapping mapping(request);
  Guest& guest = request.guest();
  const bool is_shared = mapping.type() == MAP_SHARED && (mapping.prot & PROT_WRITE) == 0;
  if (mapping.has(MAP_ANONYMOUS) || mapping.has(MAP_LOCKED) || (mapping.type() != MAP_PRIVATE && !is_shared))
    return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  const auto began = SteadyClock::now();
  const std::shared_ptr<OpenFile> file = guest.cache.descriptors.find(mapping.fd).file;
  const Walk walk = cached::walk_to(request, file, Need::content);
  if (!walk.is_stable() || !S_ISREG(walk.attributes.status.stx_mode)) return Verdict::forward();
  if (guest.thread_count() > 1 && guest.files.has_copy_to_map(mapping.fd, stat_of(walk.attributes.status)))
    return Verdict::forward();
  // A new file is likely to be deleted soon, which a guest survives if it is paged (copy_checks.h).
  if (is_shared && walk.attributes.is_settled == 0 &&
      (!is_watched(request) || (walk.node->size() > kMostUnpaged && can_page_files(guest))))
    return Verdict::forward();
  if (is_execution_forbidden(request, mapping, walk)) return Verdict::answer(-EPERM);
  if (!has_descriptors_for(1)) return Verdict::go_home(kNoDescriptorForCopy);
  std::shared_ptr<const Fd> copy = cached_copy(guest, mapping, walk.node);
  if (!copy) return Verdict::forward();
  copy = guest.cache.descriptors.lock(file)->begin_mapping(copy);
  PinPlan plan = plan_for_copy(mapping);
  plan.known_path = walk.node->path;
  plan.digest_hex = guest.cache.contents.known_hash(*walk.node);
  if (can_post_pin(guest, mapping, walk))
    plan.posted_for = file;
  else
    guest.cache.descriptors.confirm(request.home);
  pin_file(request, mapping, stat_of(walk.attributes.status), copy, plan);
  request.is_quiet = true;
  return review_mapping(request, {.kind = Verdict::Kind::run_here, .descriptor = copy, .descriptor_at = mapping.fd}, 0,
                        began);
}

Verdict mmap(Request& request) {
  const Mapping mapping(request);
  if (mapping.has(MAP_LOCKED)) return Verdict::go_home("it locks memory");
  if (mapping.is_private() && mapping.has(MAP_ANONYMOUS)) return map_anonymous(request, mapping);
  if (mapping.has(MAP_ANONYMOUS) || (!mapping.is_private() && (mapping.prot & PROT_WRITE) != 0))
    return Verdict::go_home(kNeedsSharedMemory);
  if (!request.may_block) return Verdict::needs_worker();
  if (!has_descriptors_for(1)) return Verdict::go_home(kNoDescriptorForCopy);
  const auto began = SteadyClock::now();
  u64 fetched = 0;
  Verdict verdict = map_file(request, mapping, &fetched);
  return review_mapping(request, std::move(verdict), fetched, began);
}

// A call that finds the gate closed is issued again and again, so that signals and the freeze reach its thread.
Verdict pass_mapping_gate(Request& request) {
  constexpr std::chrono::milliseconds kLongestWait{5};
  if (request.row.nr != SYS_mmap || Mapping(request).has(MAP_ANONYMOUS)) return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  request.mapping_pass = request.guest().files.gate().pass(kLongestWait);
  if (request.mapping_pass) return Verdict::forward();
  request.thread.restart.kind = request.row.restart;
  return Verdict::interrupt(false);
}

// Calls that the tracer injects during a move must not touch the pins.
Verdict release_unmapped_files(Request& request) {
  HeldFiles& held = request.guest().held_files;
  if (locks_open_file(request)) held.note_urgent();
  const bool could_tell = (held.is_urgent() && request.row.cached != syscalls::Cached::local_first) ||
                          request.row.handler == syscalls::Handler::exec;
  if (!could_tell || request.guest().freezing || !held.may_have_unmapped()) return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  held.release(request.home);
  return Verdict::forward();
}

Verdict madvise(Request& request) {
  if (request.args[2] == kMadvGuardInstall && !request.guest().files.segments().empty()) {
    if (!request.may_block) return Verdict::needs_worker();
    if (may_touch_shared_mapping(request.thread.tid, request.args[0], request.args[1]))
      return Verdict::go_home("it puts a guard region into shared memory");
  }
  if (changes_mapping(request.args[2])) request.guest().has_advised_mappings = true;
  return Verdict::run_here();
}

Verdict membarrier(Request& request) {
  if (request.int_arg(0) == abi::kRegisterGlobal && request.int_arg(1) == 0)
    request.guest().barriers |= abi::kRegisterGlobal;
  return Verdict::run_here();
}

// OpenBLAS calls this for each buffer without naming a node.
Verdict mbind(Request& request) {
  return request.args[3] == 0 || request.args[4] <= 1 ? Verdict::run_here() : Verdict::go_home("it needs mbind");
}

// A key belongs to home's address space, and matters only once pkey_mprotect has brought the process there. The call
// also sets the thread's rights for the key, so it can be made away if those are right already.
Verdict pkey_alloc(Request& request) {
  static constexpr const char* kReason = "it needs pkey_alloc";
  if (request.args[1] != PKEY_DISABLE_ACCESS || protection_interval(request.guest()).count() != 0)
    return Verdict::go_home(kReason);
  if (!request.may_block) return Verdict::needs_worker();
  const long key = request.home.call(SYS_pkey_alloc, {request.args[0], request.args[1]});
  Verdict verdict = Verdict::answer(key);
  if (constexpr long kKeys = 16; key < 0 || key >= kKeys) return verdict;
  verdict.afterwards = [key, thread = request.thread.shared_from_this()] {
    u32 rights = 0;
    run_on_tracer(*thread, [&] { rights = key_rights_of(thread->tid, Platform::here().xsave) >> 2 * key & 3; });
    if (rights != PKEY_DISABLE_ACCESS) thread->deputy.call(SYS_pkey_free, {key});
    resume_behind_call(*thread, rights == PKEY_DISABLE_ACCESS ? nullptr : kReason);
  };
  return verdict;
}

}  // namespace omig::host::handlers
