// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/posted_writes.h"

#include <sys/syscall.h>

namespace omig::host {
namespace {

constexpr u64 kMostJoinedBytes = 1 << 20;

// Returns 0 or an errno.
int write_all_at_home(Deputy& home, HomeFd fd, std::span<const u8> bytes) {
  while (!bytes.empty()) {
    const long written = home.call(SYS_write, {fd, Argument::in(bytes), bytes.size()});
    if (written <= 0 || written > std::ssize(bytes)) return written < 0 ? static_cast<int>(-written) : EIO;
    bytes = bytes.subspan(static_cast<size_t>(written));
  }
  return 0;
}

void append_bytes(syscalls::Bytes* to, std::span<const u8> bytes) {
  to->resize(to->size() + bytes.size());
  std::memcpy(to->data() + to->size() - bytes.size(), bytes.data(), bytes.size());
}

}  // namespace

void PostedWrites::note_written(HomeFd fd, u64 news_count) {
  constexpr size_t kMostTargets = 1'024;
  const std::lock_guard lock(mutex_);
  if (targets_.size() < kMostTargets) targets_.try_emplace(fd.value);
  if (const auto found = targets_.find(fd.value); found != targets_.end() && found->second.pipe)
    found->second.pipe->note_reply(news_count + 1);
}

bool PostedWrites::covers(const Target& target, u64 bytes) const {
  return target.pipe ? target.pipe->covers(news_->count(), bytes) : target.credit >= bytes;
}

PostedWrites::Readiness PostedWrites::readiness(HomeFd fd, u64 bytes, struct stat* inode) const {
  constexpr u64 kMostQueuedBytes = 2 * kMostJoinedBytes;
  constexpr size_t kMostQueued = 16;  // Each takes a round trip, and a freeze waits for all.
  const std::lock_guard lock(mutex_);
  const auto found = targets_.find(fd.value);
  if (found == targets_.end() || found->second.is_refused || bytes == 0 || bytes > kMostAtOnce)
    return Readiness::at_home;
  const Target& target = found->second;
  if (target.pipe && !target.pipe->is_worth_asking(news_->count(), bytes)) return Readiness::at_home;
  if (!covers(target, bytes)) return Readiness::unknown;
  inode->st_dev = target.device;
  inode->st_ino = target.inode;
  return queued_bytes_ > kMostQueuedBytes || queue_.size() >= kMostQueued ? Readiness::full : Readiness::ready;
}

// Room in a pipe is news, because it tells the guest that the reader has got on.
void PostedWrites::grant(HomeFd fd, const Described& file, u64 news_count) {
  if (file.is_pipe()) news_->note();
  const std::lock_guard lock(mutex_);
  const auto found = targets_.find(fd.value);
  if (found == targets_.end()) return;
  Target& target = found->second;
  target = {file.write_credit() < kMostAtOnce, file.write_credit(), file.stat().st_dev, file.stat().st_ino};
  if (!file.is_pipe() || file.open_flags == 0) return;  // An older engine says nothing about a pipe.
  target.is_refused = false;
  target.pipe.emplace().note_reply(news_count + 1, file.pipe_credit());
  if (file.pipe_credit() < wire::kMostPieceBytes) target.pipe->back_off();
}

bool PostedWrites::post(const std::shared_ptr<Deputy>& home, HomeFd fd, std::span<const u8> bytes) {
  const std::lock_guard lock(mutex_);
  const auto target = targets_.find(fd.value);
  if (target == targets_.end() || target->second.is_refused || !covers(target->second, bytes.size())) return false;
  if (!is_sending_ && !start_([this] { send_all(); })) return false;
  is_sending_ = true;
  if (queue_.empty() || queue_.back().fd != fd || queue_.back().home != home ||
      queue_.back().bytes.size() + bytes.size() > kMostJoinedBytes)
    queue_.push_back({home, fd});
  Write& joined = queue_.back();
  const size_t size_before = joined.bytes.size();
  if (std::optional<PipeCredit>& pipe = target->second.pipe) {
    pipe->spend(bytes.size());
    joined.is_for_pipe = true;
    append_bytes(&joined.bytes, bytes_of(wire::PipePiece{static_cast<u32>(bytes.size())}));
  } else {
    target->second.credit -= bytes.size();
  }
  append_bytes(&joined.bytes, bytes);
  joined.number = ++posted_;
  queued_bytes_ += joined.bytes.size() - size_before;
  if (queue_.size() > 1) changed_.notify_all();
  return true;
}

// A write waits a moment for its neighbours, because each call costs home far more than its bytes do.
void PostedWrites::send_all() {
  constexpr std::chrono::milliseconds kGatherFor{2};
  std::unique_lock lock(mutex_);
  while (!queue_.empty()) {
    changed_.wait_for(lock, kGatherFor, [&] { return awaited_ > done_ || queue_.size() > 1; });
    Write write = std::move(queue_.front());
    queue_.pop_front();
    // Writing on behind a failure would leave a gap that the program does not know of.
    const bool has_failed = errors_.contains(write.fd.value);
    lock.unlock();
    std::unique_lock link = prepare_ ? prepare_() : std::unique_lock<std::mutex>();
    // Bytes for a reader that has just left are lost as if they had been in the pipe. The credit ends by itself.
    if (write.is_for_pipe) write.home->call(wire::kPipeCall, {write.fd, Argument::in(write.bytes), write.bytes.size()});
    const int error = has_failed || write.is_for_pipe ? 0 : write_all_at_home(*write.home, write.fd, write.bytes);
    link = {};
    lock.lock();
    if (error != 0) errors_[write.fd.value] = error;
    if (const auto target = targets_.find(write.fd.value); error != 0 && target != targets_.end())
      target->second.is_refused = true;
    queued_bytes_ -= write.bytes.size();
    done_ = write.number;
    changed_.notify_all();
  }
  is_sending_ = false;
}

void PostedWrites::drain() {
  if (is_drained()) return;
  std::unique_lock lock(mutex_);
  const u64 last = awaited_ = posted_;
  changed_.notify_all();
  changed_.wait(lock, [&] { return done_ >= last; });
}

bool PostedWrites::is_writing_to(u64 device, u64 inode) const {
  const std::lock_guard lock(mutex_);
  return std::ranges::any_of(targets_, [&](const auto& each) {
    return each.second.device == device && each.second.inode == inode && !each.second.is_refused;
  });
}

int PostedWrites::take_error(HomeFd fd) {
  const std::lock_guard lock(mutex_);
  const auto error = errors_.extract(fd.value);
  return error ? error.mapped() : 0;
}

void PostedWrites::forget(HomeFd fd) {
  const std::lock_guard lock(mutex_);
  targets_.erase(fd.value);
}

void PostedWrites::forget_all() {
  const std::lock_guard lock(mutex_);
  targets_.clear();
}

}  // namespace omig::host
