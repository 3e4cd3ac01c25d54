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

  i64 until_ms = 0;
  u32 times = 0;
  Reason reason = Reason::shared_memory;
};

void begin_stay(std::map<pid_t, Process>& all, Process& p, Stay::Reason reason, i64 now_ms);
void end_stay(std::map<pid_t, Process>& all, Process& p);
// Returns its own stay, or that for its siblings if that lasts longer.
const Stay& stay_of(const std::map<pid_t, Process>& all, const Process& p);

}  // namespace omig
