// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/quota_free_mounts.h"

namespace omig::host {

// The file server cannot tell that another user's file is being written.
bool QuotaFreeMounts::covers(const struct stat& status, u64 flags) const {
  return std::ranges::count(devices_, status.st_dev) != 0 && S_ISREG(status.st_mode) &&
         (flags & O_ACCMODE) != O_RDONLY && (user_ == 0 || user_ == status.st_uid);
}

bool QuotaFreeMounts::needs_space(const OpenFile& file) const {
  if (!covers(file.status, file.flags)) return false;
  const std::lock_guard lock(mutex_);
  return !knows_space(file.status.st_dev);
}

void QuotaFreeMounts::note_space(const OpenFile& file, const struct statfs& found) {
  constexpr std::chrono::seconds kLifetime{5};
  const std::lock_guard lock(mutex_);
  const u64 capacity = found.f_blocks * found.f_frsize, free_bytes = found.f_bavail * found.f_frsize;
  measured_.insert(file.status.st_dev);
  if (Space& space = spaces_[file.status.st_dev]; space.holds() && space.capacity == capacity)
    space.left = std::min(space.left, free_bytes);  // Other guests may not have used their shares yet.
  else
    space = {capacity, free_bytes, free_bytes, std::chrono::steady_clock::now() + kLifetime};
}

wire::Description QuotaFreeMounts::complete(wire::Description description) {
  const auto status = std::bit_cast<struct stat>(description.status);
  if (description.free_bytes != 0 || !covers(status, description.open_flags)) return description;
  const std::lock_guard lock(mutex_);
  if (knows_space(status.st_dev)) {
    Space& space = spaces_.at(status.st_dev);
    description.free_bytes = space.left;
    space.left -= credit_for(space.left);
  }
  return description;
}

}  // namespace omig::host
