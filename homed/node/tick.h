// SPDX-License-Identifier: Apache-2.0
// Waking up costs an idle node more than what it then does, so its periodic work shares its moments.
#pragma once

#include <unistd.h>

#include "lib/base/types.h"

namespace omig {

// Returns the last moment up to `at_ms` that begins such a period. Nodes on one machine have different moments.
inline i64 tick_before(i64 at_ms, i64 period_ms) {
  static const i64 phase_ms = i64{getpid()} * 617;
  return at_ms - (at_ms + phase_ms) % period_ms;
}

// Returns the tick that is nearest to one period after `at_ms`.
inline i64 tick_after(i64 at_ms, i64 period_ms) { return tick_before(at_ms + period_ms / 2, period_ms) + period_ms; }

}  // namespace omig
