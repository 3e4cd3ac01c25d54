// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/held_calls.h"

#include <sys/syscall.h>

namespace omig::host {

bool HeldCalls::add(const struct stat& file, wire::PostedCall call, std::span<const u8> bytes) {
  constexpr u64 kMostHeld = 32 << 20, kMostJoined = 64 << 10;
  const auto fd = static_cast<i32>(call.args[0]);
  const std::lock_guard lock(mutex_);
  if (!accepts_ || bytes_ > kMostHeld || closed_.contains(fd)) return false;
  if (calls_.empty()) since_ = Clock::now();
  const bool joins = !calls_.empty() && call.nr == SYS_write && calls_.back().call.nr == SYS_write &&
                     calls_.back().call.args[0] == call.args[0] &&
                     calls_.back().bytes.size() + bytes.size() <= kMostJoined;
  if (!joins) calls_.push_back({call, {}});
  Held& held = calls_.back();
  held.bytes.insert(held.bytes.end(), bytes.begin(), bytes.end());
  held.call.bytes = held.bytes.size();
  bytes_ += bytes.size() + (joins ? 0 : sizeof held);
  files_.emplace(file.st_dev, file.st_ino);
  if (call.nr == SYS_close) closed_.insert(fd);
  return true;
}

void HeldCalls::set_accepting(bool accepts) {
  const std::lock_guard lock(mutex_);
  accepts_ = accepts;
}

bool HeldCalls::is_empty() const {
  const std::lock_guard lock(mutex_);
  return calls_.empty();
}

bool HeldCalls::concerns(const struct stat& file) const {
  const std::lock_guard lock(mutex_);
  return files_.contains({file.st_dev, file.st_ino});
}

bool HeldCalls::has_close() const {
  const std::lock_guard lock(mutex_);
  return !closed_.empty();
}

HeldCalls::Clock::duration HeldCalls::age() const {
  const std::lock_guard lock(mutex_);
  return calls_.empty() ? Clock::duration() : Clock::now() - since_;
}

int HeldCalls::take_error(const struct stat& file) {
  const std::lock_guard lock(mutex_);
  const auto error = errors_.extract({file.st_dev, file.st_ino});
  return error ? error.mapped() : 0;
}

// Nothing is added meanwhile, and the lock must not be held while the link is waited for.
bool HeldCalls::stage(const StageFrame& send) const {
  if (is_empty()) return true;
  return std::ranges::all_of(calls_, [&](const Held& held) {
    std::vector<u8> body(sizeof held.call + held.bytes.size());
    std::ranges::copy(held.bytes, std::ranges::copy(bytes_of(held.call), body.begin()).out);
    return send(wire::kPosts, body);
  });
}

void HeldCalls::note_executed(int error) {
  std::unique_lock lock(mutex_);
  if (calls_.empty()) return;
  for (const Inode& file : std::exchange(files_, {}))
    if (error != 0) errors_[file] = error;
  const std::set<i32> closed = std::exchange(closed_, {});
  calls_.clear();
  bytes_ = 0;
  lock.unlock();
  for (const i32 fd : closed) {
    DescriptorTable::HomeCall call(cache_.descriptors);
    call.closes(fd, fd);
    call.is_entered();
  }
  if (error != 0) cache_.descriptors.revoke_credit();
  cache_.news().note();  // What was observed of those files is outdated.
}

void HeldCalls::post() {
  if (is_empty()) return;
  const std::shared_ptr<LateError> failure = LateError::of("one of its files");
  for (const Held& held : calls_) cache_.outbox.post(held.call, held.bytes, failure);
  cache_.drain();
  note_executed(0);
}

}  // namespace omig::host
