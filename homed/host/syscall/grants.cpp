// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/grants.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/coherence/copy_checks.h"
#include "homed/host/coherence/trampoline.h"
#include "lib/abi/direct_calls.h"

namespace omig::host {
namespace {

static_assert(direct::kDelegationAddress + direct::kDelegationBytes < kWorkOps);

bool announce_area(const GuestThread& thread, u32 is_there) {
  return write_memory(thread.tid, kAnchorAddress + offsetof(direct::GuestPage, has_delegation_area), &is_there,
                      sizeof is_there);
}

bool is_area_due(const GuestCache& cache) { return cache.delegable_calls >= cache.delegation_due_at; }

// The thread stands behind its call. A child of vfork would use its parent's grants for descriptors of its own.
void map_area(GuestThread& thread, HomeFd fd, const std::shared_ptr<Delegation>& delegation) {
  Guest& guest = *thread.guest;
  const std::array<u64, 6> arguments{direct::kDelegationAddress, direct::kDelegationBytes, PROT_READ | PROT_WRITE,
                                     MAP_SHARED | MAP_FIXED, static_cast<u64>(fd.value)};
  const std::unique_lock no_fork(guest.remote.growing, std::try_to_lock);
  run_on_tracer(thread, [&] {
    if (no_fork && guest.vforks.empty() && !guest.cache.descriptors.delegation() &&
        execute_behind_call(thread, SYS_mmap, arguments) > 0 && announce_area(thread, 1)) {
      guest.cache.news().attach(delegation);
      guest.cache.shared->attach(delegation);
      guest.cache.descriptors.set_delegation(delegation);
    }
    thread.interrupt();  // The stop may also have been for a freeze, or for job control.
    thread.resume();
  });
}

// An area costs about as much as ten traps, and a guest loses it at each fork. Other threads get the files that they
// map at the numbers of those, so the area takes a free one, and no mapping begins meanwhile.
void offer_area_if_due(const Request& request, Verdict* verdict) {
  constexpr u64 kBackOff = 2;
  Guest& guest = request.guest();
  if (guest.is_of_vfork) return;
  ++guest.cache.delegable_calls;
  if (!request.may_block || !is_area_due(guest.cache) || copies_need_check(guest)) return;
  guest.cache.delegation_due_at = kBackOff * guest.cache.delegable_calls;
  const MappingGate::Hold no_mappings = guest.files.gate().close(milliseconds(0));
  const std::optional<HomeFd> fd = guest.cache.descriptors.free_number();
  if (!no_mappings || !fd) return;
  Fd memory;
  const std::shared_ptr<Delegation> delegation = Delegation::create(&memory);
  if (!delegation) return;
  verdict->descriptor = std::make_shared<const Fd>(std::move(memory));
  verdict->descriptor_at = *fd;
  verdict->is_descriptor_optional = true;
  verdict->afterwards = [thread = request.thread.shared_from_this(), fd = *fd, delegation, no_mappings] {
    map_area(*thread, fd, delegation);
  };
}

// The host must see each close of a protected guest, and each answer about a shared file needs a confirmation.
bool may_delegate_status(const Request& request, const Walk& walk) {
  return walk.is_stable() && walk.attributes.is_shared == 0 && !request.guest().protection.is_exact;
}

// The library answers a read wholly or not at all, so this ends with the file or with a whole read. It reaches at most
// `room` beyond the last read. A guest that seeks may also return to that, as FreeType does for each glyph.
Contents::Range worth_copying(const Reading& reading, const Delegation::Grant& grant, u64 room) {
  constexpr u64 kMostRepeatedBytes = 16 << 10;
  const bool may_return = grant.may_seek && reading.last.bytes != 0 && reading.last.bytes <= kMostRepeatedBytes;
  const u64 end = reading.last.at + reading.last.bytes, before = may_return ? end - page_down(reading.last.at) : 0;
  if (reading.has_jumped()) room = may_return ? std::min(room, page_up(reading.next_bytes)) : 0;
  room = std::min(room, DelegationWindow::kBytes - before);
  const u64 size = grant.status.st_size, left = size - std::min(end, size);
  return {end - before, before + (left <= room ? left : room - room % reading.next_bytes), reading.last.ahead};
}

}  // namespace

bool needs_worker_to_delegate(const Request& request) {
  return !request.may_block && is_area_due(request.guest().cache);
}

void delegate_file(const Request& request, HomeFd fd, const Walk& walk, const Reading& reading, Verdict* verdict) {
  GuestCache& cache = request.guest().cache;
  const std::shared_ptr<Delegation> delegation = cache.descriptors.delegation();
  if (!delegation) return offer_area_if_due(request, verdict);
  const u64 room = delegation->room_for(walk.node, reading.last.at, reading.next_bytes);
  if (room == 0) return;
  const bool is_whole = may_delegate_status(request, walk);
  Delegation::Grant grant{.fd = fd,
                          .source = walk.node,
                          .status = stat_of(walk.attributes.status),
                          .may_seek = is_whole && reading.keeps_seeking,
                          .is_whole = is_whole,
                          .knowledge = request.knowledge};
  std::optional<Blocks> blocks;  // The grant's pieces are in these.
  const Contents::Range least = worth_copying(reading, grant, reading.has_jumped() ? 0 : reading.next_bytes);
  if (!delegation->has_bytes(grant.source, least.at, least.bytes))
    for (u64 tried = std::min(room, DelegationWindow::kBytes); !blocks && tried != 0; tried /= 2) {
      const Contents::Range range = worth_copying(reading, grant, tried);
      blocks = cache.contents.read(walk.node, range, false);
      grant.pieces_at = range.at;
      if (blocks) grant.pieces = range.pieces_in(*blocks);
    }
  const auto file = cache.descriptors.find(fd);
  if (file && file->name.lock() == walk.node && cache.descriptors.delegate(file, std::move(grant)))
    cache.contents.note_delegation(*walk.node, delegation);
}

void delegate_absence(const Request& request, const std::string& path, const Walk& walk) {
  GuestCache& cache = request.guest().cache;
  if (walk.error != ENOENT || request.guest().protection.is_exact) return;
  if (cache.descriptors.delegation())
    cache.search_path.note_absence(path, walk, request.knowledge);
  else if (request.row.nr == SYS_readlink && !request.guest().is_of_vfork)  // A compiler has begun its search.
    cache.delegable_calls += 2;
}

void delegate_real_path(const Request& request, const std::string& path, const Walk& walk) {
  if (may_delegate_status(request, walk) && walk.node->path == path)
    request.guest().cache.search_path.note_real_path(path, request.knowledge);
}

void delegate_name(const Request& request, const std::string& path, const Walk& walk) {
  if (path.starts_with('/') && may_delegate_status(request, walk))
    request.guest().cache.descriptors.delegate_name(path, stat_of(walk.attributes.status), request.knowledge);
}

void abandon_delegation_area(const GuestThread& thread) {
  DescriptorTable& descriptors = thread.guest->cache.descriptors;
  if (!descriptors.delegation()) return;
  descriptors.set_delegation(nullptr);
  announce_area(thread, 0);
}

}  // namespace omig::host
