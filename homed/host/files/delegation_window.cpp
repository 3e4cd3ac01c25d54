// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/delegation_window.h"

#include <algorithm>

namespace omig::host {

bool DelegationWindow::is_of(const Source& source) const {
  return !source.expired() && source.lock() == source_.lock();
}

bool DelegationWindow::has(u64 offset, u64 bytes) const {
  return bytes == 0 || std::ranges::any_of(extents_, [&](const Extent& each) { return each.has(offset, bytes); });
}

void DelegationWindow::reset(Source source) {
  source_ = std::move(source);
  extents_ = {};
}

void DelegationWindow::add(u64 offset, std::span<const std::string_view> pieces) {
  u64 bytes = 0;
  for (const std::string_view piece : pieces) bytes = std::min(bytes + piece.size(), kBytes);
  if (bytes == 0) return;
  const u64 behind_latest = extents_.front().in_window + extents_.front().bytes;
  const u64 at = behind_latest + bytes <= kBytes ? behind_latest : 0;
  for (Extent& each : extents_)
    if (each.in_window < at + bytes && at < each.in_window + each.bytes) each = {};
  std::shift_right(extents_.begin(), extents_.end(), 1);
  extents_.front() = {offset, static_cast<u32>(bytes), static_cast<u32>(at)};
  for (u64 done = 0; const std::string_view piece : pieces)
    done += piece.copy(reinterpret_cast<char*>(memory_) + at + done, bytes - done);
}

}  // namespace omig::host
