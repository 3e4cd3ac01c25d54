// SPDX-License-Identifier: Apache-2.0
// Keeps a tracer and its tracee on one CPU while they take turns.
//
// The scheduler would wake each of them on an idle CPU, which costs an interrupt and cold caches at every stop.
#pragma once

#include <sched.h>

namespace omig::host {

// Neither task may create another meanwhile, because that would inherit the single CPU.
class SameCpu {
 public:
  explicit SameCpu(pid_t tracee) : tracee_(tracee) {
    const int cpu = sched_getcpu();
    if (cpu < 0 || cpu >= CPU_SETSIZE || sched_getaffinity(0, sizeof ours_, &ours_) != 0 ||
        sched_getaffinity(tracee, sizeof theirs_, &theirs_) != 0 || !CPU_ISSET(cpu, &theirs_))
      return;
    cpu_set_t one{};
    CPU_SET(cpu, &one);
    is_pinned_ = sched_setaffinity(tracee, sizeof one, &one) == 0;
    if (is_pinned_) sched_setaffinity(0, sizeof one, &one);
  }
  SameCpu(const SameCpu&) = delete;
  SameCpu& operator=(const SameCpu&) = delete;
  ~SameCpu() {
    if (!is_pinned_) return;
    sched_setaffinity(tracee_, sizeof theirs_, &theirs_);
    sched_setaffinity(0, sizeof ours_, &ours_);
  }

 private:
  const pid_t tracee_;
  cpu_set_t ours_{}, theirs_{};
  bool is_pinned_ = false;
};

}  // namespace omig::host
