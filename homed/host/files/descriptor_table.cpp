// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/descriptor_table.h"

#include <sys/syscall.h>

namespace omig::host {
namespace {

constexpr size_t kMostKept = 64;  // Each may take a descriptor of the host's, and a window of memory.

}  // namespace

bool DescriptorTable::has_room() const {
  const std::lock_guard lock(mutex_);
  return files_.size() < kMostKept;
}

void DescriptorTable::add(HomeFd fd, std::shared_ptr<OpenFile> file, u64 generation_at_open) {
  const std::lock_guard lock(mutex_);
  closes_on_exec_.erase(fd.value);
  if (generation_ == generation_at_open && files_.size() < kMostKept) files_[fd.value] = std::move(file);
}

std::optional<bool> DescriptorTable::closes_on_exec(HomeFd fd) const {
  const std::lock_guard lock(mutex_);
  const auto found = closes_on_exec_.find(fd.value);
  return found != closes_on_exec_.end() && files_.contains(fd.value) ? found->second : std::nullopt;
}

void DescriptorTable::note_closes_on_exec(HomeFd fd, std::optional<bool> closes) {
  const std::lock_guard lock(mutex_);
  if (files_.contains(fd.value)) closes_on_exec_[fd.value] = closes;
}

std::shared_ptr<OpenFile> DescriptorTable::find(HomeFd fd) const {
  const std::lock_guard lock(mutex_);
  const auto found = files_.find(fd.value);
  return found == files_.end() ? nullptr : found->second;
}

bool DescriptorTable::has_inode(const struct stat& status) const {
  const std::lock_guard lock(mutex_);
  return std::ranges::any_of(files_, [&](const auto& each) {
    const struct stat open = each.second->description.stat();
    return open.st_dev == status.st_dev && open.st_ino == status.st_ino;
  });
}

bool DescriptorTable::forget(HomeFd fd) {
  const std::lock_guard lock(mutex_);
  return files_.erase(fd.value) != 0;
}

// It stays in the table until home has the offset, so that another thread's call waits for that.
bool DescriptorTable::release(HomeFd fd, Deputy* home) {
  const std::shared_ptr<OpenFile> file = find(fd);
  if (!file) return true;
  std::unique_lock using_file(file->mutex, std::defer_lock);
  if (home != nullptr) using_file.lock();
  if (home == nullptr && (!using_file.try_lock() || file->offset != 0)) return false;
  if (!std::exchange(file->is_released, true) && file->offset != 0) home->call(SYS_lseek, {fd, file->offset, SEEK_SET});
  const std::lock_guard lock(mutex_);
  if (const auto found = files_.find(fd.value); found != files_.end() && found->second == file) files_.erase(found);
  return true;
}

bool DescriptorTable::release_all(Deputy* home) {
  std::vector<HomeFd> fds;
  {
    const std::lock_guard lock(mutex_);
    ++generation_;
    for (const auto& [number, file] : files_) fds.push_back({number});
  }
  return std::ranges::all_of(fds, [&](HomeFd fd) { return release(fd, home); });
}

}  // namespace omig::host
