// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/new_file.h"

#include <fmt/format.h>

#include <cstring>

namespace omig::host {

// btrfs has quotas that the deputy cannot see, and a close is the last chance to report that one is exceeded.
void NewFile::note_created(HomeFd fd, const Described& description, bool is_own) {
  const bool is_plain =
      description.write_credit() > 0 && description.fs_type != BTRFS_SUPER_MAGIC && description.stat().st_size == 0;
  const std::lock_guard lock(mutex_);
  fd_ = is_plain ? std::optional(fd) : std::nullopt;
  facts_ = {description, is_own};
  created_at_ = Clock::now();
}

std::optional<NewFile::Facts> NewFile::facts_of(HomeFd fd) const {
  constexpr std::chrono::seconds kTrustedFor{1};
  const std::lock_guard lock(mutex_);
  return fd_ == fd && Clock::now() - created_at_ < kTrustedFor ? std::optional(facts_) : std::nullopt;
}

void NewFile::note_written() {
  const std::lock_guard lock(mutex_);
  facts_.is_written = true;
}

void NewFile::forget(HomeFd fd) {
  const std::lock_guard lock(mutex_);
  if (fd_ == fd) fd_.reset();
}

void NewFile::forget() {
  const std::lock_guard lock(mutex_);
  fd_.reset();
}

void NewFile::note_posted(std::weak_ptr<Deputy> home) {
  const std::lock_guard lock(mutex_);
  home_ = std::move(home);
  is_confirmed_ = false;
}

int NewFile::take_error(HomeFd fd) {
  if (error_ == 0) return 0;
  const std::lock_guard lock(mutex_);
  return fd_ && fd_ != fd ? 0 : error_.exchange(0);
}

void NewFile::confirm() {
  std::unique_lock lock(mutex_);
  const std::shared_ptr<Deputy> home = is_confirmed_ ? nullptr : home_.lock();
  lock.unlock();
  if (home) home->await_posted();
}

bool NewFile::take_reply(const wire::Reply& reply) {
  constexpr u32 kHighestErrno = 4'095;
  if (is_confirmed_ || is_confirmed_.exchange(true)) return false;
  if (reply.checked_error == 0) return true;
  error_ = static_cast<int>(std::min(reply.checked_error, kHighestErrno));
  fmt::print(stderr, "omig-host: a posted call on a new file has failed at home: {}\n", std::strerror(error_));
  return true;
}

}  // namespace omig::host
