// SPDX-License-Identifier: Apache-2.0
// Keeps a descriptor table true while a call that may change it is at home.
#include "homed/host/files/descriptor_table.h"

namespace omig::host {

DescriptorTable::HomeCall::~HomeCall() {
  const std::lock_guard lock(table_.mutex_);
  for (const FilePtr& file : files_) --file->calls_at_home, ++file->uses;
  for (const u64 inode : written_inodes_) table_.closing_inodes_.extract(inode);
  if (alone_at_) --table_.reuses_at_home_;
  if (!shares_before_) return;
  --table_.changes_at_home_;
  if (is_prompt_) --table_.prompt_changes_, table_.changed_.notify_all();
  if (!is_entered_) table_.known_below_ = 0;
}

void DescriptorTable::HomeCall::moves_offset(HomeFd fd) {
  const Locked file = table_.find(fd);
  if (!file) return;
  table_.end_delegation();
  table_.publish(file.file);
  ++file->calls_at_home, ++file->uses;
  file->offset.reset();
  file->listing.reset();
  files_.push_back(file.file);
}

void DescriptorTable::HomeCall::changes_numbers(bool prompt) {
  const std::lock_guard lock(table_.mutex_);
  if (std::exchange(shares_before_, table_.shares_)) return;
  ++table_.changes_at_home_, ++table_.version_;
  is_prompt_ = prompt;
  if (prompt) ++table_.prompt_changes_;
}

void DescriptorTable::HomeCall::reuses_numbers() {
  const std::lock_guard lock(table_.mutex_);
  if (alone_at_) return;
  ++table_.reuses_;
  alone_at_ = table_.reuses_at_home_++ == 0 ? table_.reuses_ : 0;
}

// The call may yet be given up, and leave descriptors behind that the table does not have.
void DescriptorTable::HomeCall::closes(i32 first, i32 last) {
  changes_numbers();
  reuses_numbers();
  const std::lock_guard lock(table_.mutex_);
  table_.end_delegation();
  for (auto at = table_.descriptors_.lower_bound(first); at != table_.descriptors_.end() && at->first <= last;) {
    table_.publish(at->second.file);
    at->second.file->sharing = OpenFile::Sharing::active;
    if (const OpenFile& file = *at->second.file; file.has_posted_changes)
      table_.closing_inodes_.insert(written_inodes_.emplace_back(file.status.st_ino));
    table_.remove((at++)->first);
  }
}

void DescriptorTable::HomeCall::marks(i32 first, i32 last) {
  changes_numbers();
  const std::lock_guard lock(table_.mutex_);
  table_.end_delegation();
  for (auto at = table_.descriptors_.lower_bound(first); at != table_.descriptors_.end() && at->first <= last; ++at) {
    table_.publish(at->second.file);
    at->second.closes_on_exec.reset();
  }
}

void DescriptorTable::HomeCall::has_opened(HomeFd fd, const FilePtr& file, std::optional<bool> closes_on_exec) {
  const std::lock_guard lock(table_.mutex_);
  const bool fits = fd.value >= 0 && (fd.value < table_.known_below_ || table_.descriptors_.size() < kMostDescriptors);
  if (shares_before_ != table_.shares_ || !fits) file->sharing = OpenFile::Sharing::active;
  if (!fits) table_.unreported_ = {};
  fits ? table_.put(fd.value, {file, closes_on_exec}) : table_.remove(fd.value);
}

// After a crossing only home knows which file the number has, and so who else moves the source's offset.
void DescriptorTable::HomeCall::has_duplicated(HomeFd fd, const FilePtr& source) {
  Locked file = table_.lock(source);
  const bool is_crossed = alone_at_ != table_.reuses_;
  if (is_crossed) file->sharing = OpenFile::Sharing::active;
  file.lock.unlock();
  has_opened(fd, is_crossed ? std::make_shared<OpenFile>() : source);
}

}  // namespace omig::host
