// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/shared_copies.h"

#include "homed/process/named_files.h"

namespace omig::host {

void SharedCopies::adopt(const image::Image& image, i64 now_s) {
  for (const image::Vma& vma : image.vmas)
    if (vma.kind == image::VmaKind::file &&
        (vma.flags & (image::kSharedReadOnly | image::kSegment)) == image::kSharedReadOnly)
      add(image.files[static_cast<size_t>(vma.file)].path, now_s);
}

void SharedCopies::inherit(const SharedCopies& parent) {
  const std::lock_guard lock(parent.mutex_);
  copies_ = parent.copies_;
  has_data_ = parent.has_data();
}

// The copy was made a moment ago, and a move may take a while. Data was a minute old then, so any later time shows a
// change. Of an installed file nothing is known, and a change just before the move sends the guest home once too often.
void SharedCopies::add(const std::string& path, i64 now_s) {
  constexpr i64 kDataMarginS = 55;
  constexpr i64 kInstalledMarginS = 5;
  const bool is_data = !is_installed_file(path);
  const std::lock_guard lock(mutex_);
  copies_.try_emplace(
      path, is_data ? Copy{Kind::data, now_s - kDataMarginS} : Copy{Kind::installed, now_s - kInstalledMarginS});
  if (is_data) has_data_ = true;
}

std::vector<std::string> SharedCopies::paths(Kind kind) const {
  const std::lock_guard lock(mutex_);
  std::vector<std::string> found;
  for (const auto& [path, copy] : copies_)
    if (copy.kind == kind) found.push_back(path);
  return found;
}

bool SharedCopies::is_current(const std::string& path, u64 inode, i64 ctime_s) {
  const std::lock_guard lock(mutex_);
  Copy& copy = copies_.at(path);
  if (copy.inode == 0) copy.inode = inode;
  return copy.inode == inode && ctime_s <= copy.unchanged_since_s;
}

void SharedCopies::note_checked(Knowledge knowledge) {
  const std::lock_guard lock(mutex_);
  checked_ = knowledge;
  checked_at_ = Clock::now();
}

bool SharedCopies::is_checked(Knowledge knowledge) const {
  const std::lock_guard lock(mutex_);
  return checked_ == knowledge;
}

SharedCopies::Clock::time_point SharedCopies::checked_at() const {
  const std::lock_guard lock(mutex_);
  return checked_at_;
}

}  // namespace omig::host
