// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/delegation.h"

#include <fcntl.h>
#include <sys/mman.h>

#include <algorithm>
#include <atomic>
#include <cstring>

#include "lib/link/peer.h"

namespace omig::host {

using direct::DelegatedFile;

static_assert(sizeof(struct stat) == direct::kStatusBytes);

// The seal keeps the host from ever touching a page beyond the end.
std::shared_ptr<Delegation> Delegation::create(Fd* memory) {
  memory->reset(memfd_create("omig-delegation", MFD_CLOEXEC | MFD_ALLOW_SEALING));
  if (ftruncate(memory->get(), direct::kDelegationBytes) != 0 || fcntl(memory->get(), F_ADD_SEALS, F_SEAL_SHRINK) != 0)
    return nullptr;
  void* const area = mmap(nullptr, direct::kDelegationBytes, PROT_READ | PROT_WRITE, MAP_SHARED, memory->get(), 0);
  return area != MAP_FAILED ? std::make_shared<Delegation>(static_cast<direct::DelegationArea*>(area)) : nullptr;
}

// A thread may still hold a state of the area that it had on another node.
Delegation::Delegation(direct::DelegationArea* area) : area_(*area), window_(area->window) {
  fill_random(&serial_, sizeof serial_);
}

Delegation::~Delegation() { munmap(&area_, sizeof area_); }

u64 Delegation::room_for(const DelegationWindow::Source& source, u64 at, u64 call_bytes) {
  constexpr u64 kLeastCalls = 4;
  const std::lock_guard lock(mutex_);
  if (calls_to_skip_ != 0) {
    --calls_to_skip_;
    return 0;
  }
  const DelegationWindow::Extent latest = window_.extents().front();
  const u64 used = window_.is_of(source) && at - latest.offset <= latest.bytes ? at - latest.offset : 0;
  return std::max({2 * used, kLeastCalls * call_bytes, kPageSize});
}

bool Delegation::has_bytes(const DelegationWindow::Source& source, u64 at, u64 bytes) {
  const std::lock_guard lock(mutex_);
  return window_.is_of(source) && window_.has(at, bytes);
}

bool Delegation::grant(const Grant& grant, u64 offset) {
  const std::lock_guard lock(mutex_);
  if (grant.knowledge < least_knowledge_) return false;
  // A guest that reads straight on needs no old bytes, and the window's start is still in the processor's cache.
  if (!window_.is_of(grant.source) || (!grant.may_seek && !grant.pieces.empty())) window_.reset(grant.source);
  window_.add(grant.pieces_at, grant.pieces);
  if (!grant.may_seek && !window_.has(offset, 1)) return false;
  DelegatedFile& file = area_.file;
  file.fd = grant.fd.value;
  file.is_whole = is_whole_ = grant.is_whole;
  file.may_seek = grant.may_seek;
  file.base = base_ = offset - std::min(offset, DelegatedFile::kPosition / 2);
  file.size = grant.status.st_size;
  std::ranges::copy(window_.extents(), file.extents);
  std::memcpy(file.status, &grant.status, sizeof file.status);
  std::atomic_ref(file.state) = u64{++serial_} << 32 | DelegatedFile::kValid | (offset - base_);
  return true;
}

bool Delegation::grant_name(std::string_view path, const struct stat& status, u64 knowledge) {
  const std::lock_guard lock(mutex_);
  direct::DelegatedName& name = area_.names[names_ % std::size(area_.names)];
  if (knowledge < least_knowledge_ || path.size() >= sizeof name.path) return false;
  ++names_;
  std::atomic_ref(name.serial).exchange(0);
  name.path[path.copy(name.path, path.size())] = '\0';
  std::memcpy(name.status, &status, sizeof name.status);
  std::atomic_ref(name.serial) = ++serial_;
  return true;
}

bool Delegation::grant_directories(std::span<const Directory* const> directories, u64 knowledge) {
  const std::lock_guard lock(mutex_);
  if (knowledge < least_knowledge_) return false;
  std::atomic_ref(area_.search).exchange(0);
  using Area = direct::DelegationArea;
  for (size_t i = 0, used = 0; i < directories.size(); area_.entries_at[++i] = used) {
    const auto& [searched, entries] = *directories[i];
    std::memcpy(&area_.window[Area::kDirectoriesAt + i * sizeof searched], &searched, sizeof searched);
    used += entries.copy(reinterpret_cast<char*>(&area_.window[Area::kEntriesAt + used]), Area::kEntriesBytes - used);
  }
  std::atomic_ref(area_.search) = u64{++serial_} << 32 | directories.size();
  return has_directories_ = true;
}

bool Delegation::has_directories() {
  const std::lock_guard lock(mutex_);
  return has_directories_;
}

// A fetch_and whose result is used would be a loop, which the guest could keep going.
u64 Delegation::invalidate_file() {
  const std::atomic_ref state(area_.file.state);
  state.fetch_and(~DelegatedFile::kValid);
  return state;
}

Delegation::Use Delegation::use_in(u64 state) const {
  return {.offset = base_ + (state & DelegatedFile::kPosition),
          .is_used = (state & DelegatedFile::kUsed) != 0,
          .is_closed = is_whole_ && (state & DelegatedFile::kClosed) != 0};
}

Delegation::Use Delegation::use() {
  const std::lock_guard lock(mutex_);
  return use_in(std::atomic_ref(area_.file.state));
}

// The C library's own calls and those of static programs use no grant, so ever fewer are made for them.
Delegation::Use Delegation::take_back() {
  constexpr u32 kGrantsPerSkip = 8, kMostSkipped = 32;
  const std::lock_guard lock(mutex_);
  const Use use = use_in(invalidate_file());
  unused_grants_ = use.is_used ? 0 : unused_grants_ + 1;
  calls_to_skip_ = std::min(unused_grants_ / kGrantsPerSkip, kMostSkipped);
  return use;
}

void Delegation::revoke_file() {
  const std::lock_guard lock(mutex_);
  invalidate_file();
}

void Delegation::revoke_before(u64 knowledge) {
  {
    const std::lock_guard lock(mutex_);
    least_knowledge_ = std::max(least_knowledge_, knowledge);
    invalidate_file();
  }
  revoke_names();
}

void Delegation::revoke_directories() {
  const std::lock_guard lock(mutex_);
  if (std::exchange(has_directories_, false)) std::atomic_ref(area_.search) = 0;
}

void Delegation::revoke_names() {
  revoke_directories();
  const std::lock_guard lock(mutex_);
  if (std::exchange(names_, 0) == 0) return;
  for (direct::DelegatedName& name : area_.names) std::atomic_ref(name.serial) = 0;
}

}  // namespace omig::host
