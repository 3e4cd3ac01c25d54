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
constexpr size_t kMostPosted = 256;
constexpr size_t kDescriptorOfMmap = 4;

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

bool is_it(const Described& opened, const DeferredOpens::File& file) {
  return opened.stat().st_dev == file.device && opened.stat().st_ino == file.inode;
}

void append_mmaps(std::span<const PlainCall> mmaps, long fd, std::vector<PlainCall>* calls) {
  for (const PlainCall& mmap : mmaps) calls->emplace_back(mmap).arguments[kDescriptorOfMmap] = static_cast<u64>(fd);
}

// `numbers` says for each whether it is closed on exec.
void make_at_home(const DeferredOpens::File& file, std::span<const PlainCall> mmaps,
                  const std::map<i32, bool>& numbers) {
  Deputy& home = *file.home;
  const bool first_closes = numbers.empty() || numbers.begin()->second;
  Described opened;
  long fd = open_at_home(home, file.path, file.flags | (first_closes ? O_CLOEXEC : 0), &opened);
  const bool is_same = fd >= 0 && is_it(opened, file);
  const bool keeps_it = is_same || (fd >= 0 && S_ISDIR(opened.stat().st_mode) && !file.content);
  if (fd >= 0 && !keeps_it) home.post(SYS_close, {fd});
  if (!keeps_it) fd = open_copy_at_home(file);
  if (fd < 0) return;  // The deputy is gone, or its machine has no room for another open file.
  std::vector<PlainCall> calls;
  append_mmaps(mmaps, fd, &calls);
  home.post_all(calls);
  for (const auto& [number, closes] : numbers) {
    if (number != fd)
      home.post(SYS_dup3, {fd, number, closes ? O_CLOEXEC : 0});
    else if (!keeps_it || closes != first_closes)
      home.post(SYS_fcntl, {fd, F_SETFD, closes ? FD_CLOEXEC : 0});
  }
  if (!numbers.contains(static_cast<i32>(fd))) home.post(SYS_close, {fd});
}

}  // namespace

// The mutex is held.
bool DeferredOpens::wake_worker() {
  has_worker_ = has_worker_ || start_([this] { send_when_due(); });
  was_used_ = true;
  return has_worker_;
}

bool DeferredOpens::post(std::shared_ptr<Deputy> home, const PlainCall& call) {
  const std::lock_guard lock(mutex_);
  if (posted_.size() >= kMostPosted || (poster_ && poster_ != home) || !wake_worker()) return false;
  poster_ = std::move(home);
  posted_.push_back(call);
  ++unsettled_;
  return true;
}

bool DeferredOpens::post_mmap(std::shared_ptr<Deputy> home, const PlainCall& call) {
  std::unique_lock lock(mutex_);
  const auto found = descriptors_.find(static_cast<i32>(call.arguments[kDescriptorOfMmap]));
  if (found == descriptors_.end()) {
    lock.unlock();
    return post(std::move(home), call);
  }
  std::vector<PlainCall>& mmaps = found->second.pending->mmaps;
  if (closed_.size() >= kMostDeferred || mmaps.size() >= kMostPosted) return false;
  mmaps.push_back(call);
  return true;
}

bool DeferredOpens::open(HomeFd fd, File file, bool closes_on_exec) {
  const std::lock_guard lock(mutex_);
  if (descriptors_.size() >= kMostDeferred || !wake_worker()) return false;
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
  if (!closed) return false;
  const std::shared_ptr<Pending>& pending = closed.mapped().pending;
  const auto shares_it = [&](const auto& each) { return each.second.pending == pending; };
  if (!pending->mmaps.empty() && std::ranges::none_of(descriptors_, shares_it))
    closed_.push_back(pending);
  else
    --unsettled_;
  lock.unlock();
  return true;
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

// The link is locked. The files that were only mapped are opened together, in one round trip.
void DeferredOpens::send_posted() {
  std::unique_lock lock(mutex_);
  const std::shared_ptr<Deputy> poster = std::exchange(poster_, nullptr);
  const std::vector<PlainCall> posted = std::exchange(posted_, {});
  const std::vector<std::shared_ptr<Pending>> closed = std::exchange(closed_, {});
  lock.unlock();
  if (poster) poster->post_all(posted);
  unsettled_ -= posted.size();
  if (closed.empty()) return;
  Deputy& home = *closed.front()->file.home;
  std::vector<Described> opened(closed.size());
  std::vector<std::vector<Argument>> opens;
  for (size_t i = 0; i < closed.size(); ++i)
    opens.push_back({AT_FDCWD, Argument::text(closed[i]->file.path), closed[i]->file.flags | O_CLOEXEC, 0, 0,
                     Argument::describe(&opened[i])});
  const std::vector<long> fds = home.execute_all(SYS_openat, opens);
  std::vector<PlainCall> calls;
  std::vector<const Pending*> left;
  for (size_t i = 0; i < closed.size(); ++i) {
    if (fds[i] >= 0 && is_it(opened[i], closed[i]->file))
      append_mmaps(closed[i]->mmaps, fds[i], &calls);
    else
      left.push_back(closed[i].get());
    if (fds[i] >= 0) calls.push_back({SYS_close, {static_cast<u64>(fds[i])}});
  }
  home.post_all(calls);
  for (const Pending* const pending : left) make_at_home(pending->file, pending->mmaps, {});
  unsettled_ -= closed.size();
}

// The link is locked. What is posted goes first, because it may close a number that is given out again. Duplicates are
// sent together, because they must share one open file description.
void DeferredOpens::send_opened_before(Clock::time_point moment) {
  for (;;) {
    send_posted();
    std::unique_lock lock(mutex_);
    if (!posted_.empty()) continue;
    const auto is_due = [&](const auto& each) { return each.second.pending->opened_at < moment; };
    const auto first = std::ranges::find_if(descriptors_, is_due);
    if (first == descriptors_.end()) return;
    const std::shared_ptr<const Pending> pending = first->second.pending;
    std::map<i32, bool> numbers;
    for (const auto& [number, descriptor] : descriptors_)
      if (descriptor.pending == pending) numbers[number] = descriptor.closes_on_exec;
    for (const auto& [number, closes] : numbers) descriptors_.erase(number);
    lock.unlock();
    make_at_home(pending->file, pending->mmaps, numbers);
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
    has_worker_ = std::exchange(was_used_, false) || !is_settled();
    if (!has_worker_) return;
  }
}

}  // namespace omig::host
