// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/holds.h"

#include <atomic>
#include <condition_variable>
#include <thread>

#include "homed/host/ptrace/call_watch.h"
#include "homed/host/ptrace/freeze.h"
#include "homed/host/ptrace/inject.h"
#include "homed/host/ptrace/proc.h"
#include "lib/os/fd.h"

namespace omig::host {
namespace {

// A process that has ended counts too, because its parent hears of that only once its tracer has let go.
bool has_signal(const Fd& status) {
  const std::optional<SignalMasks> masks = read_masks(status.get());
  return !masks || has_deliverable_signal(*masks);
}

bool let_loader_start(FrozenProcess& process) {
  const pid_t pid = process.pid();
  if (process.tids().size() != 1 || !is_loader_starting(pid)) return true;
  const auto end = std::chrono::steady_clock::now() + kFreezeLimit;
  const auto is_done = [&] { return !is_loader_starting(pid) || std::chrono::steady_clock::now() > end; };
  return process.run_watched([&](auto) { step_through_calls(pid, is_done); }, kFreezeLimit).has_value();
}

}  // namespace

// Only the end of its tracer detaches a process in every case, so each hold has a thread.
class Holds::Hold {
 public:
  using Clock = std::chrono::steady_clock;

  Hold(pid_t pid, Clock::time_point end)
      : thread_([this, pid, end](const std::stop_token& stop) { keep(pid, end, stop); }) {}

  void release() { thread_.request_stop(); }
  bool has_ended() const { return has_ended_; }

  bool end_with(const Task& task) {
    task_ = &task;
    thread_.request_stop();
    thread_.join();
    return task_ == nullptr;
  }

 private:
  void keep(pid_t pid, Clock::time_point end, const std::stop_token& stop) {
    constexpr std::chrono::milliseconds kBetweenLooks{25};
    const Fd status(open_status(pid, pid));
    std::mutex mutex;
    std::unique_lock lock(mutex);
    std::condition_variable_any stopped;
    if (FrozenProcess process; process.freeze(pid, kFreezeLimit) && let_loader_start(process)) {
      while (!stop.stop_requested() && Clock::now() < end && !has_signal(status))
        stopped.wait_for(lock, stop, kBetweenLooks, [] { return false; });
      if (const Task* const task = task_.exchange(nullptr)) (*task)(process);
    }
    has_ended_ = true;
  }

  std::atomic<const Task*> task_ = nullptr;
  std::atomic<bool> has_ended_ = false;
  std::jthread thread_;
};

void Holds::begin(pid_t pid) {
  const std::lock_guard lock(mutex_);
  std::erase_if(holds_, [](const auto& each) { return each.second->has_ended(); });
  try {
    if (!holds_.contains(pid)) holds_.emplace(pid, std::make_shared<Hold>(pid, Hold::Clock::now() + longest_));
  } catch (const std::system_error&) {  // There is no thread to be had, so the loader runs at home.
    return;
  }
}

bool Holds::has(pid_t pid) {
  const std::lock_guard lock(mutex_);
  const auto found = holds_.find(pid);
  return found != holds_.end() && !found->second->has_ended();
}

void Holds::release(pid_t pid) {
  const std::lock_guard lock(mutex_);
  if (const auto found = holds_.find(pid); found != holds_.end()) found->second->release();
}

bool Holds::end_with(pid_t pid, const Task& task) {
  std::unique_lock lock(mutex_);
  const auto hold = holds_.extract(pid);
  lock.unlock();
  return hold && hold.mapped()->end_with(task);
}

}  // namespace omig::host
