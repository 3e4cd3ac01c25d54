// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/deferred_opens.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <thread>

#include "homed/host/files/description.h"

namespace omig::host {
namespace {

constexpr size_t kMostDeferred = 16;  // Each may take a round trip, and a freeze waits for all.

long open_at_home(Deputy& home, const std::string& path, u32 flags, Described* opened) {
  return home.call(SYS_openat, {AT_FDCWD, Argument::text(path), flags, 0, 0, Argument::describe(opened)});
}

// The name has come to stand for something else within the last milliseconds. The guest must still find the bytes of
// the file that it has opened, so home gets a copy of them.
long open_copy_at_home(const DeferredOpens::File& file) {
  Deputy& home = *file.home;
  const std::string name = file.path.substr(file.path.rfind('/') + 1, 200);
  const long copy = home.call(SYS_memfd_create, {Argument::text(name), MFD_CLOEXEC});
  if (copy < 0) return copy;
  std::vector<u8> piece(256 << 10);
  for (off_t at = 0; file.content;) {
    const ssize_t got = pread(file.content->get(), piece.data(), piece.size(), at);
    if (got <= 0 || home.call(SYS_write, {copy, Argument::in(std::span(piece).first(got)), got}) != got) break;
    at += got;
  }
  Described ignored;
  const long reader = open_at_home(home, fmt::format("/proc/thread-self/fd/{}", copy), O_RDONLY, &ignored);
  if (reader < 0) {
    home.call(SYS_lseek, {copy, 0, SEEK_SET});
    return copy;
  }
  home.post(SYS_close, {copy});
  return reader;
}

// `numbers` says for each whether it is closed on exec.
void make_at_home(const DeferredOpens::File& file, const std::map<i32, bool>& numbers) {
  Deputy& home = *file.home;
  const bool first_closes = numbers.begin()->second;
  Described opened;
  long fd = open_at_home(home, file.path, file.flags | (first_closes ? O_CLOEXEC : 0), &opened);
  const bool is_same = fd >= 0 && opened.stat().st_dev == file.device && opened.stat().st_ino == file.inode;
  const bool keeps_it = is_same || (fd >= 0 && S_ISDIR(opened.stat().st_mode) && !file.content);
  if (fd >= 0 && !keeps_it) home.post(SYS_close, {fd});
  if (!keeps_it) fd = open_copy_at_home(file);
  if (fd < 0) return;  // The deputy is gone, or its machine has no room for another open file.
  for (const auto& [number, closes] : numbers) {
    if (number != fd)
      home.post(SYS_dup3, {fd, number, closes ? O_CLOEXEC : 0});
    else if (!keeps_it || closes != first_closes)
      home.post(SYS_fcntl, {fd, F_SETFD, closes ? FD_CLOEXEC : 0});
  }
  if (!numbers.contains(static_cast<i32>(fd))) home.post(SYS_close, {fd});
}

}  // namespace

bool DeferredOpens::open(HomeFd fd, File file, bool closes_on_exec) {
  const std::lock_guard lock(mutex_);
  if (descriptors_.size() >= kMostDeferred || (!has_worker_ && !start_([this] { send_when_due(); }))) return false;
  has_worker_ = was_used_ = true;
  descriptors_[fd.value] = {std::make_shared<Pending>(Pending{std::move(file), Clock::now()}), closes_on_exec};
  ++unsettled_;
  return true;
}

bool DeferredOpens::duplicate(HomeFd from, HomeFd to, bool closes_on_exec) {
  const std::lock_guard lock(mutex_);
  const auto found = descriptors_.find(from.value);
  if (found == descriptors_.end() || descriptors_.size() >= kMostDeferred) return false;
  descriptors_[to.value] = {found->second.pending, closes_on_exec};
  ++unsettled_;
  return true;
}

bool DeferredOpens::close(HomeFd fd) {
  std::unique_lock lock(mutex_);
  const auto closed = descriptors_.extract(fd.value);
  lock.unlock();
  if (closed) --unsettled_;
  return !closed.empty();
}

std::optional<bool> DeferredOpens::closes_on_exec(HomeFd fd) const {
  const std::lock_guard lock(mutex_);
  const auto found = descriptors_.find(fd.value);
  return found != descriptors_.end() ? std::optional(found->second.closes_on_exec) : std::nullopt;
}

bool DeferredOpens::set_closes_on_exec(HomeFd fd, bool closes) {
  const std::lock_guard lock(mutex_);
  const auto found = descriptors_.find(fd.value);
  if (found != descriptors_.end()) found->second.closes_on_exec = closes;
  return found != descriptors_.end();
}

DeferredOpens::LinkLock DeferredOpens::settle() {
  LinkLock link = lock_link();
  if (!is_settled()) send_opened_before(Clock::time_point::max());
  return link;
}

// The link is locked. Duplicates are sent together, because they must share one open file description.
void DeferredOpens::send_opened_before(Clock::time_point moment) {
  for (;;) {
    std::unique_lock lock(mutex_);
    const auto is_due = [&](const auto& each) { return each.second.pending->opened_at < moment; };
    const auto first = std::ranges::find_if(descriptors_, is_due);
    if (first == descriptors_.end()) return;
    const std::shared_ptr<const Pending> pending = first->second.pending;
    std::map<i32, bool> numbers;
    for (const auto& [number, descriptor] : descriptors_)
      if (descriptor.pending == pending) numbers[number] = descriptor.closes_on_exec;
    for (const auto& [number, closes] : numbers) descriptors_.erase(number);
    lock.unlock();
    make_at_home(pending->file, numbers);
    unsettled_ -= numbers.size();
  }
}

// The longer a descriptor waits, the likelier it is that its name is given to another file meanwhile.
void DeferredOpens::send_when_due() {
  constexpr std::chrono::milliseconds kHalfTheLimit{5};
  for (;;) {
    std::this_thread::sleep_for(kHalfTheLimit);
    {
      const LinkLock link = lock_link();
      send_opened_before(Clock::now() - kHalfTheLimit);
    }
    const std::lock_guard lock(mutex_);
    has_worker_ = std::exchange(was_used_, false) || !descriptors_.empty();
    if (!has_worker_) return;
  }
}

}  // namespace omig::host
