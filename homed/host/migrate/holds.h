// SPDX-License-Identifier: Apache-2.0
// Keeps new programs stopped while homed looks for their place, so that their dynamic loaders do not run on at home
// (homed/sched/early_starts.h). A hold is only ever a saving, so none reports a failure. Any thread may use this class.
#pragma once

#include <sys/types.h>

#include <chrono>
#include <functional>
#include <map>
#include <memory>
#include <mutex>

namespace omig::host {

class FrozenProcess;

class Holds {
 public:
  using Task = std::function<void(FrozenProcess&)>;

  explicit Holds(std::chrono::milliseconds longest) : longest_(longest) {}

  // The hold ends by itself after the longest time, or when the process is sent a signal.
  void begin(pid_t pid);
  bool has(pid_t pid);
  // Tells the hold to end, without waiting for that.
  void release(pid_t pid);
  // Ends the hold with a task in the thread that traces the process, and waits for that. Returns false if there is no
  // hold any more. Another thread can then trace the process.
  bool end_with(pid_t pid, const Task& task);

 private:
  class Hold;

  const std::chrono::milliseconds longest_;
  std::mutex mutex_;  // Protects the following field.
  std::map<pid_t, std::shared_ptr<Hold>> holds_;
};

}  // namespace omig::host
