// SPDX-License-Identifier: Apache-2.0
// Keeps a guest from mapping files while another process is being set up from its list of them, in an onward move or a
// fork. Images and pins name files by their place in that list, and a new file may take an unmapped one's place.
// Any thread may use this class.
#pragma once

#include <chrono>
#include <condition_variable>
#include <memory>
#include <mutex>

namespace omig::host {

class MappingGate {
 public:
  using Hold = std::shared_ptr<void>;  // It is null if the time has run out. Any thread may release it.

  // A call holds this while it maps a file.
  Hold pass(std::chrono::milliseconds limit) {
    std::unique_lock lock(mutex_);
    return changed_.wait_for(lock, limit, [&] { return closers_ == 0; }) ? hold(passers_) : nullptr;
  }

  // Waits for the calls that have passed.
  Hold close(std::chrono::milliseconds limit = std::chrono::seconds(10)) {
    Hold closed;  // It is released after the lock.
    std::unique_lock lock(mutex_);
    closed = hold(closers_);
    return changed_.wait_for(lock, limit, [&] { return passers_ == 0; }) ? closed : nullptr;
  }

 private:
  Hold hold(int& count) {
    return {&++count, [this](int* held) {
              const std::lock_guard lock(mutex_);
              --*held;
              changed_.notify_all();
            }};
  }

  std::mutex mutex_;  // Protects the counts.
  std::condition_variable changed_;
  int passers_ = 0, closers_ = 0;
};

}  // namespace omig::host
