// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/remote_mmap.h"

#include <fmt/format.h>
#include <semaphore.h>
#include <sys/mman.h>
#include <sys/shm.h>
#include <sys/syscall.h>

#include "homed/host/coherence/trampoline.h"
#include "homed/host/process/home_room.h"
#include "homed/host/shared/replicas.h"
#include "homed/process/named_files.h"
#include "lib/image/anchor.h"
#include "lib/wire/access.h"

namespace omig::host {
namespace {

bool execute_here(GuestThread& thread, long nr, const std::array<u64, 6>& arguments) {
  long result = -ESRCH;
  run_on_tracer(thread, [&] { result = execute_behind_call(thread, nr, arguments); });
  return result >= 0;
}

// Its arguments are those of an equal mmap, with the id for the descriptor. Only the mapping tells whether a segment
// has huge pages, by reaching further than its size.
bool attach_on_both_nodes(GuestThread& thread, const std::array<u64, 6>& arguments) {
  const auto& [start, bytes, prot, flags, id, offset] = arguments;
  const std::vector<long> results = thread.deputy.execute_all(
      std::array{DeputyCall{SYS_shmat, {id, start, (prot & PROT_WRITE) != 0 ? 0 : SHM_RDONLY}},
                 DeputyCall{SYS_msync, {start + page_up(bytes), kPageSize, MS_ASYNC}}});
  thread.guest->calls.count_waits("shmat", {1});
  if (results[0] < 0) return false;
  const bool is_mapped =
      results[1] == -ENOMEM && execute_here(thread, SYS_mmap, {start, bytes, prot, flags, kRemoteMmapFd.value, 0});
  if (!is_mapped) thread.deputy.call(SYS_shmdt, {start});
  return is_mapped;
}

bool may_change_segments(const Guest& guest) { return guest.replicas && protection_interval(guest).count() == 0; }

bool is_plain_mapping(const Request& request) {
  const auto& [address, bytes, prot, flags, fd, offset] = request.args;
  return address == 0 && bytes != 0 && bytes <= kRemoteSlotBytes && (prot & ~u64{PROT_READ | PROT_WRITE}) == 0 &&
         (flags & ~u64{MAP_POPULATE | MAP_NORESERVE}) == MAP_SHARED;
}

// sem_open and the OpenMP runtime of LLVM and Intel map these in programs that share nothing, and pass them to no local
// call that the small filter lacks. Returns how the path of such a mapping begins, or nothing.
std::string_view library_prefix_for(u64 bytes) {
  constexpr u64 kRegistrationBytes = 1'024;
  if (bytes == sizeof(sem_t)) return "/dev/shm/sem.";
  return bytes == kRegistrationBytes ? "/dev/shm/__KMP_REGISTERED_LIB_" : "";
}

struct NewRemoteMapping {
  std::unique_lock<std::mutex> growing;
  std::shared_ptr<GuestThread> thread;
  std::array<u64, 6> arguments{};  // These are for home's mmap.
  std::string path;
  decltype(&map_on_both_nodes) map = map_on_both_nodes;
  Fd memory = empty_copy(0);
  struct stat memory_status{};

  // A slot keeps its entry in the catalogue, which would otherwise grow with each mapping.
  void enter() {
    Guest& guest = *thread->guest;
    const Range range(arguments[0], arguments[0] + page_up(arguments[1]));
    const image::File file{.path = path, .segment = image::File::Segment::remote};
    const FileId id{memory_status.st_dev, memory_status.st_ino};
    guest.files.with_catalogue([&](FileCatalogue& catalogue) {
      const auto [entry, is_new] = guest.remote.files_of_slots.try_emplace(range.lower());
      if (is_new)
        entry->second = catalogue.adopt(file, id);
      else
        catalogue.replace(entry->second, file, id);
    });
    guest.remote.add({range.lower(), range.upper()}, path, arguments[5]);
    if (guest.replicas && may_be_replicated(path)) guest.replicas->add_view({range, arguments[5], std::move(memory)});
  }

  // A guest with the full filter has had both of these since its move.
  bool prepare_for_first() const {
    const RemoteUse use = RemoteUse::some;
    thread->deputy.post(wire::kAccessCall, {wire::Access::store, kAnchorAddress + offsetof(Anchor, remote_use),
                                            sizeof use, Argument::in(bytes_of(use))});
    return execute_here(*thread, SYS_mmap,
                        {kTrampoline, kPageSize, PROT_READ | PROT_WRITE | PROT_EXEC,
                         MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, ~0ULL, 0});
  }

  // The thread stands behind its call, with the address as the result.
  void finish() {
    const bool is_mapped = (thread->guest->remote.is_on() || prepare_for_first()) && map(*thread, arguments);
    if (is_mapped) enter();
    resume_behind_call(*thread, is_mapped ? nullptr : kNeedsSharedMemory);
  }
};

// Answers with the address of a free slot, which replaces the first argument, and maps it behind the call.
Verdict map_in_slot(Request& request, const std::shared_ptr<NewRemoteMapping>& made) {
  const std::optional<u64> start = request.guest().remote.free_slot();
  if (!start || fstat(made->memory.get(), &made->memory_status) != 0) return Verdict::go_home(kNeedsSharedMemory);
  made->thread = request.thread.shared_from_this();
  made->arguments[0] = *start;
  made->arguments[3] |= MAP_FIXED_NOREPLACE;
  return {.kind = Verdict::Kind::answer,
          .value = static_cast<i64>(*start),
          .descriptor = std::shared_ptr<const Fd>(made, &made->memory),
          .descriptor_at = kRemoteMmapFd,
          .afterwards = [made] { made->finish(); }};
}

}  // namespace

bool map_on_both_nodes(GuestThread& thread, const std::array<u64, 6>& arguments) {
  const auto& [start, bytes, prot, flags, fd, offset] = arguments;
  thread.guest->calls.count_waits("mmap", {1});
  if (thread.deputy.call(SYS_mmap, {start, bytes, prot, flags, fd, offset}) < 0) return false;
  const bool is_mapped = execute_here(thread, SYS_mmap, {start, bytes, prot, flags, kRemoteMmapFd.value, offset});
  if (!is_mapped) thread.deputy.call(SYS_munmap, {start, bytes});
  return is_mapped;
}

// Every engine that takes posted calls also makes accesses. homed watches the segments of a process only while that has
// no remote mappings.
bool may_be_library_mapping(const Request& request) {
  const Guest& guest = request.guest();
  return !library_prefix_for(request.args[1]).empty() && guest.deputy.can(wire::kAbleToPost) && !guest.is_of_vfork &&
         guest.files.segments().empty() && protection_interval(guest).count() == 0;
}

// Home reports any error itself when the process repeats the call there.
Verdict map_remotely(Request& request, const std::string& path, const struct stat& status) {
  Guest& guest = request.guest();
  std::unique_lock growing(guest.remote.growing);  // Another thread may be mapping a JVM's counters.
  const bool is_of_library = may_be_library_mapping(request) && path.starts_with(library_prefix_for(request.args[1]));
  if ((!guest.replicas && !is_of_library) || !is_plain_mapping(request) || !S_ISREG(status.st_mode) ||
      !path.starts_with('/') || has_no_name(path) || guest.protection.is_exact)
    return Verdict::go_home(kNeedsSharedMemory);
  return map_in_slot(request, std::make_shared<NewRemoteMapping>(std::move(growing), nullptr, request.args, path));
}

std::optional<Verdict> attach_segment(Request& request) {
  const u32 flags = request.args[2];
  if (!may_change_segments(request.guest()) || request.args[1] != 0 || (flags & ~u32{SHM_RDONLY | SHM_RND}) != 0)
    return std::nullopt;
  if (!request.may_block) return Verdict::needs_worker();
  shmid_ds status{};
  if (request.home.call(SYS_shmctl, {request.args[0], IPC_STAT, Argument::out(writable_bytes_of(&status))}) != 0 ||
      status.shm_segsz >= kRemoteSlotBytes - kPageSize)
    return std::nullopt;
  const u64 prot = PROT_READ | ((flags & SHM_RDONLY) != 0 ? 0 : PROT_WRITE);
  const std::array<u64, 6> arguments{0, status.shm_segsz, prot, MAP_SHARED, request.args[0], 0};
  const std::string path = fmt::format("/SYSV{:08x} (deleted)", static_cast<u32>(status.shm_perm.__key));
  return map_in_slot(request, std::make_shared<NewRemoteMapping>(std::unique_lock(request.guest().remote.growing),
                                                                 nullptr, arguments, path, attach_on_both_nodes));
}

// munmap detaches a segment too, and home executes it between the other threads' accesses.
std::optional<Verdict> detach_segment(Request& request) {
  Guest& guest = request.guest();
  if (!may_change_segments(guest)) return std::nullopt;
  if (!request.may_block) return Verdict::needs_worker();
  // No other thread may get its slot or fork before it has gone on both nodes.
  const auto growing = std::make_shared<std::unique_lock<std::mutex>>(guest.remote.growing);
  const std::optional<RemoteMemory::Extent> found = guest.remote.segment_at(request.args[0]);
  if (!found) return std::nullopt;
  Verdict verdict = Verdict::answer(0);
  verdict.afterwards = [growing, extent = *found, thread = request.thread.shared_from_this()] {
    const u64 bytes = extent.end - extent.start;
    thread->guest->replicas->remove_views(Range(extent.start, extent.end));
    thread->guest->calls.count_waits("shmdt", {1});
    const bool is_detached = thread->deputy.call(SYS_munmap, {extent.start, bytes}) == 0;
    if (is_detached) {
      thread->guest->remote.remove(extent);
      execute_here(*thread, SYS_munmap, {extent.start, bytes});
    }
    resume_behind_call(*thread, is_detached ? nullptr : kNeedsSharedMemory);
  };
  return verdict;
}

}  // namespace omig::host
