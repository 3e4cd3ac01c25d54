// SPDX-License-Identifier: Apache-2.0
// Keeps a process and its siblings at home after a visit that did not pay. Nothing at home measures what made it so
// slow, so they are tried again, ever more seldom.
#pragma once

#include <sys/types.h>

#include <map>

#include "lib/base/types.h"

namespace omig {

struct Process;

struct Stay {
  enum class Reason : u8 { shared_memory, checkpoints, calls };

  i64 since_ms = 0, until_ms = 0;
  u32 times = 0;
  u64 credit_ms = 0;  // Siblings have computed this long away, which pays for a bad visit now and then.
  Reason reason = Reason::shared_memory;
};

void begin_stay(std::map<pid_t, Process>& all, Process& p, Stay::Reason reason, i64 now_ms);
void note_good_visit(std::map<pid_t, Process>& all, const Process& p, u64 cpu_ms);
// A visit may have paid although it ends in a burst of calls, as when a program prints its results.
void note_lagging_visit(std::map<pid_t, Process>& all, Process& p, double work_ms, i64 now_ms);
void end_stay(std::map<pid_t, Process>& all, Process& p);
// Returns its own stay, or that for its siblings if that lasts longer. Neither counts once the process has turned to
// other work.
Stay stay_of(const std::map<pid_t, Process>& all, const Process& p);

}  // namespace omig
