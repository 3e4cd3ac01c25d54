// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/shared_copies.h"

#include "homed/process/named_files.h"
#include "lib/os/settled.h"

namespace omig::host {

// A move may take a while. Data was a minute old when it began, so any later time shows a change. Of an installed file
// nothing is known, and a change just before the move sends the guest home once too often.
SharedCopy SharedCopy::of_settled(const std::string& path, i64 now_s) {
  constexpr i64 kMoveS = 5;
  if (is_installed_file(path)) return {.path = path, .kind = Kind::installed, .unchanged_since_s = now_s - kMoveS};
  return {.path = path, .unchanged_since_s = now_s - kSettledAfterS + kMoveS};
}

SharedCopy SharedCopy::of_stable(const Walk& walk, i64 now_s) {
  SharedCopy copy{.path = walk.node->path, .inode = walk.attributes.status.stx_ino};
  copy.confirm(walk, now_s);
  return copy;
}

void SharedCopy::confirm(const Walk& walk, i64 now_s) {
  name = walk.node;
  if (walk.attributes.has_settled_by(now_s)) unchanged_since_s = walk.attributes.status.stx_ctime.tv_sec;
}

bool SharedCopy::matches(const struct stat& status) {
  if (inode == 0) inode = status.st_ino;
  return status.st_ino != 0 && inode == status.st_ino && unchanged_since_s && status.st_ctime <= *unchanged_since_s;
}

void SharedCopies::adopt(const image::Image& image, std::span<const std::optional<FileId>> ids, i64 now_s) {
  for (const image::Vma& vma : image.vmas) {
    const auto file = static_cast<size_t>(vma.file);
    if (vma.kind == image::VmaKind::file &&
        (vma.flags & (image::kSharedReadOnly | image::kSegment)) == image::kSharedReadOnly)
      add(ids[file].value_or(FileId()), SharedCopy::of_settled(image.files[file].path, now_s));
  }
}

void SharedCopies::inherit(const SharedCopies& parent) {
  const std::lock_guard lock(parent.mutex_);
  entries_ = parent.entries_;
  additions_ = parent.additions_;
  has_data_ = parent.has_data();
}

void SharedCopies::add(FileId id, const SharedCopy& copy) {
  const std::lock_guard lock(mutex_);
  entries_.try_emplace(id, Entry{copy}).first->second.added = ++additions_;
  if (copy.kind == SharedCopy::Kind::data) has_data_ = true;
}

void SharedCopies::update(const List& copies) {
  const std::lock_guard lock(mutex_);
  for (const auto& [id, copy] : copies)
    if (const auto known = entries_.find(id); known != entries_.end() && known->second.copy.path == copy.path)
      known->second.copy = copy;
}

void SharedCopies::forget_unmapped(const std::function<std::optional<std::set<FileId>>()>& find_mapped) {
  std::unique_lock lock(mutex_);
  const u64 additions = additions_;
  lock.unlock();
  const std::optional<std::set<FileId>> mapped = find_mapped();
  if (!mapped) return;
  lock.lock();
  std::erase_if(entries_,
                [&](const auto& each) { return each.second.added <= additions && !mapped->contains(each.first); });
  note_removal();
}

void SharedCopies::remove(FileId id) {
  const std::lock_guard lock(mutex_);
  entries_.erase(id);
  note_removal();
}

// The mutex is held.
void SharedCopies::note_removal() {
  has_data_ =
      std::ranges::any_of(entries_, [](const auto& each) { return each.second.copy.kind == SharedCopy::Kind::data; });
}

SharedCopies::List SharedCopies::list(SharedCopy::Kind kind) const {
  const std::lock_guard lock(mutex_);
  List found;
  for (const auto& [id, entry] : entries_)
    if (entry.copy.kind == kind) found.emplace(id, entry.copy);
  return found;
}

std::optional<SharedCopy> SharedCopies::find(FileId id) const {
  const std::lock_guard lock(mutex_);
  const auto found = entries_.find(id);
  return found != entries_.end() ? std::optional(found->second.copy) : std::nullopt;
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
