// SPDX-License-Identifier: Apache-2.0
// Results of calls that their threads must not see yet. Any thread may use this class.
#pragma once

#include <sys/types.h>

#include <atomic>
#include <functional>
#include <map>
#include <mutex>
#include <utility>

namespace omig::host {

class DeferredResults {
 public:
  using Answer = std::function<void()>;

  // Results are deferred for as long as this lives, or until end().
  class Scope {
   public:
    explicit Scope(DeferredResults& results) : results_(results) { results.begin(); }
    Scope(const Scope&) = delete;
    Scope& operator=(const Scope&) = delete;
    ~Scope() { results_.end(); }

   private:
    DeferredResults& results_;
  };

  void begin() { is_deferring_ = true; }
  bool is_deferring() const { return is_deferring_; }

  // Calls `answer` at once unless results are deferred.
  void add(pid_t tid, Answer answer) {
    std::unique_lock lock(mutex_);
    if (is_deferring_) {
      answers_[tid] = std::move(answer);
      return;
    }
    lock.unlock();
    answer();
  }

  bool has(pid_t tid) const {
    const std::lock_guard lock(mutex_);
    return answers_.contains(tid);
  }

  // Hands out the results that have come so far.
  void flush() {
    std::unique_lock lock(mutex_);
    const std::map<pid_t, Answer> answers = std::exchange(answers_, {});
    lock.unlock();
    for (const auto& [tid, answer] : answers) answer();
  }

  void end() {
    is_deferring_ = false;
    flush();
  }

 private:
  std::atomic<bool> is_deferring_ = false;
  mutable std::mutex mutex_;  // Protects the following field.
  std::map<pid_t, Answer> answers_;
};

}  // namespace omig::host
