// SPDX-License-Identifier: Apache-2.0
// Keeps two tasks on one CPU while they take turns, such as a tracer and its tracee.
//
// The scheduler would wake each of them on an idle CPU, which costs an interrupt and cold caches at every turn. Under
// a CPU quota it costs a whole period, because the other CPU has used up the quota meanwhile.
#pragma once

#include <sched.h>

#include <cstring>

namespace omig {

// Neither task may create another meanwhile, because that would inherit the single CPU.
class SameCpu {
 public:
  explicit SameCpu(pid_t other) : other_(other) {
    const int cpu = sched_getcpu();
    if (cpu < 0 || cpu >= CPU_SETSIZE || sched_getaffinity(0, sizeof ours_, &ours_) != 0 ||
        sched_getaffinity(other, sizeof theirs_, &theirs_) != 0 || !CPU_ISSET(cpu, &theirs_))
      return;
    CPU_SET(cpu, &one_);
    if (CPU_EQUAL(&ours_, &one_) && CPU_EQUAL(&theirs_, &one_)) return;
    is_pinned_ = sched_setaffinity(other, sizeof one_, &one_) == 0;
    if (is_pinned_) sched_setaffinity(0, sizeof one_, &one_);
  }
  SameCpu(const SameCpu&) = delete;
  SameCpu& operator=(const SameCpu&) = delete;
  ~SameCpu() {
    if (!is_pinned_) return;
    restore(other_, theirs_);
    restore(0, ours_);
  }

 private:
  // The kernel remembers the request, and a task that only its cpuset has limited must follow when that grows.
  void restore(pid_t task, const cpu_set_t& before) const {
    cpu_set_t all;
    // A set that its user has chosen meanwhile stays.
    if (sched_getaffinity(task, sizeof all, &all) == 0 && !CPU_EQUAL(&all, &one_)) return;
    std::memset(&all, 0xff, sizeof all);
    if (sched_setaffinity(task, sizeof all, &all) != 0 || sched_getaffinity(task, sizeof all, &all) != 0 ||
        !CPU_EQUAL(&all, &before))
      sched_setaffinity(task, sizeof before, &before);
  }

  const pid_t other_;
  cpu_set_t ours_{}, theirs_{}, one_{};
  bool is_pinned_ = false;
};

}  // namespace omig
