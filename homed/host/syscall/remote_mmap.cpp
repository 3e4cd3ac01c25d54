// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/remote_mmap.h"

#include <semaphore.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/coherence/trampoline.h"
#include "homed/host/process/home_room.h"
#include "homed/host/shared/replicas.h"
#include "homed/process/sharing.h"
#include "lib/image/anchor.h"
#include "lib/wire/access.h"

namespace omig::host {
namespace {

bool map_here(GuestThread& thread, const std::array<u64, 6>& arguments) {
  long result = -ESRCH;
  run_on_tracer(thread, [&] { result = execute_behind_call(thread, SYS_mmap, arguments); });
  return result >= 0;
}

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
    guest.remote.add({range.lower(), range.upper()}, path);
    if (guest.replicas && may_be_replicated(path)) guest.replicas->add_view({range, arguments[5], std::move(memory)});
  }

  // A guest with the full filter has had both of these since its move.
  bool prepare_for_first() const {
    const RemoteUse use = RemoteUse::some;
    thread->deputy.post(wire::kAccessCall, {wire::Access::store, kAnchorAddress + offsetof(Anchor, remote_use),
                                            sizeof use, Argument::in(bytes_of(use))});
    return map_here(*thread, {kTrampoline, kPageSize, PROT_READ | PROT_WRITE | PROT_EXEC,
                              MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, ~0ULL, 0});
  }

  // The thread stands behind its call, with the address as the result.
  void finish() {
    const bool is_mapped =
        (thread->guest->remote.is_on() || prepare_for_first()) && map_on_both_nodes(*thread, arguments);
    if (is_mapped) enter();
    resume_behind_call(*thread, is_mapped ? nullptr : kNeedsSharedMemory);
  }
};

}  // namespace

bool map_on_both_nodes(GuestThread& thread, const std::array<u64, 6>& arguments) {
  const auto& [start, bytes, prot, flags, fd, offset] = arguments;
  thread.guest->calls.count_waits("mmap", {1});
  if (thread.deputy.call(SYS_mmap, {start, bytes, prot, flags, fd, offset}) < 0) return false;
  const bool is_mapped = map_here(thread, {start, bytes, prot, flags, kRemoteMmapFd.value, offset});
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
  const auto& [address, bytes, prot, flags, fd, offset] = request.args;
  const auto made = std::make_shared<NewRemoteMapping>();
  made->growing = std::move(growing);
  const std::optional<u64> start = guest.remote.free_slot();
  if (!start || fstat(made->memory.get(), &made->memory_status) != 0) return Verdict::go_home(kNeedsSharedMemory);
  made->thread = request.thread.shared_from_this();
  made->arguments = {*start, bytes, prot, flags | MAP_FIXED_NOREPLACE, fd, offset};
  made->path = path;
  return {.kind = Verdict::Kind::answer,
          .value = static_cast<i64>(*start),
          .descriptor = std::shared_ptr<const Fd>(made, &made->memory),
          .descriptor_at = kRemoteMmapFd,
          .afterwards = [made] { made->finish(); }};
}

}  // namespace omig::host
