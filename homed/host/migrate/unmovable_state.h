// SPDX-License-Identifier: Apache-2.0
// Settings of a process that no image carries, and that only the process itself can be asked for.
#pragma once

#include <sys/prctl.h>
#include <sys/syscall.h>

#include "homed/host/ptrace/home_batch.h"
#include "lib/base/error.h"

namespace omig::host {

// The calls write two words at `buffer`. A seccomp filter of the whole container might kill it for the last one.
inline std::vector<InjectedCall> questions_about_unmovable_state(u64 buffer) {
  constexpr u64 kGetMdwe = 66;  // PR_GET_MDWE fails before Linux 6.3.
  std::vector<InjectedCall> calls{{SYS_prctl, {kGetMdwe}}, {SYS_prctl, {PR_GET_TSC, buffer}}};
  if (prctl(PR_GET_SECCOMP) == 0) calls.push_back({SYS_modify_ldt, {0, buffer + sizeof(u64), sizeof(u64)}});
  return calls;
}

inline Expected<> check_unmovable_state(pid_t pid, u64 buffer, std::span<const long> answers) {
  if (answers[0] > 0) return failure("it forbids new executable memory (PR_SET_MDWE)");
  if (int mode = 0; answers[1] == 0 && read_memory(pid, buffer, &mode, sizeof mode) && mode == PR_TSC_SIGSEGV)
    return failure("it traps its reads of the time-stamp counter (PR_SET_TSC)");
  if (answers.size() > 2 && answers[2] == sizeof(u64)) return failure("it has segments of its own (modify_ldt)");
  return {};
}

}  // namespace omig::host
