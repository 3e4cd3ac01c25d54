// SPDX-License-Identifier: Apache-2.0
// Freezing a program at home, and letting it go. homed's mover is not the program's parent: it attaches with ptrace for
// the time of the freeze only (kernel.md 2), so nothing is visible to the program, and if the mover is killed the
// kernel detaches it and the program runs on.
#pragma once

#include <array>
#include <chrono>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "homed/host/ptrace/home_batch.h"
#include "homed/host/ptrace/sleep_probe.h"
#include "homed/host/ptrace/trace.h"
#include "lib/base/error.h"

namespace omig::host {

inline constexpr const char* kStopped = "it is stopped by a signal; continue it first (kill -CONT)";

inline constexpr std::chrono::milliseconds kFreezeLimit{300};

inline std::unexpected<Error> process_ended() { return failure(ErrorCode::no_process, "it ended"); }
inline std::unexpected<Error> another_program() {
  return failure(ErrorCode::busy, "busy: it has just executed another program, try again");
}

class FrozenProcess {
 public:
  FrozenProcess() = default;
  FrozenProcess(const FrozenProcess&) = delete;
  FrozenProcess& operator=(const FrozenProcess&) = delete;
  ~FrozenProcess() { abandon(); }  // a move that has not released it has failed

  // Stops every thread within the time given, and 3 s more for those that wait for a CPU. After a failure the calling
  // thread must end: only that detaches a thread that has not stopped yet.
  Expected<> freeze(pid_t pid, std::chrono::milliseconds limit);
  // Fills the image's threads with normalised registers, captures what injected syscalls must not disturb.
  // ErrorCode::busy means that a thread is still leaving the engine, which takes it microseconds once it runs.
  Expected<> capture(const EngineHead& head);
  // Lets a captured process run while `watch` traces its calls (call_watch.h), and freezes it again as freeze() does.
  Expected<> run_watched(const std::function<void(std::span<const pid_t>)>& watch, std::chrono::milliseconds limit);
  // Runs one syscall in the leader.
  long inject(u64 gadget, long nr, std::initializer_list<u64> args);
  // The same for several calls, which is cheaper than one after the other.
  std::vector<long> inject_all(u64 gadget, std::span<const InjectedCall> calls);
  // Until the engine is there: its gadget has no way back behind it. `restorer` is code that does rt_sigreturn, and the
  // gadget is followed by a `ret`. 0: there is none, and this process' death during a call harms the program.
  void return_by(u64 restorer) { restorer_ = restorer, own_gadget_ = false; }
  // Sends a thread to `entry` with rdi = argument when it is released.
  bool divert(size_t index, u64 entry, u64 argument, u64 stack);
  // Lets everything run: undiverted threads exactly where they were.
  void release();
  // Releases a process whose move has failed, so that the next move still finds out when its waits end.
  void abandon();

  bool is_frozen() const { return !tids_.empty(); }
  pid_t pid() const { return pid_; }
  const std::vector<pid_t>& tids() const { return tids_; }
  std::vector<image::Thread>& threads() { return threads_; }

 private:
  struct KnownWait {
    u64 nr = 0;
    u64 deadline_ns = 0;
    u64 rip = 0;
    std::array<u64, 6> args{};
  };

  Expected<> stop_threads(std::chrono::steady_clock::time_point deadline);
  Expected<> stop_together(std::span<const pid_t> tids, std::chrono::steady_clock::time_point deadline);
  Expected<> interrupt(pid_t tid);
  Expected<bool> poll_stop(pid_t tid);
  void forget_threads();
  void forget_capture();
  bool signal_pending(pid_t tid) const;
  void resume_wait(size_t index);  // of a thread that was stopped and not captured
  // A wait that our stop has ended; its registers, and what is left of its time. Returns the registers it got.
  user_regs_struct issue_again(pid_t tid, image::Thread thread, u64 deadline_ns);

  pid_t pid_ = 0;
  u64 restorer_ = 0;
  bool own_gadget_ = true;
  std::optional<HomeBatch> batch_;
  std::vector<pid_t> tids_;
  std::set<pid_t> watched_;  // These run, and are traced already.
  std::vector<std::optional<SleepProbe>> sleeps_;
  std::vector<u64> stopped_ns_;
  std::map<pid_t, KnownWait> waits_;    // The previous stop has found these threads waiting.
  std::vector<user_regs_struct> here_;  // registers that continue a thread in this kernel, which knows its sleeps
  std::vector<image::Thread> threads_;  // normalised
  std::vector<bool> diverted_;
  std::map<pid_t, user_regs_struct> rewound_;  // by issue_again
};

}  // namespace omig::host
