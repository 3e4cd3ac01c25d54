// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <sys/time.h>

#include "lib/base/types.h"

namespace omig {

inline timeval to_timeval(u64 ns) {
  constexpr u64 kPerSecond = 1'000'000'000, kPerMicrosecond = 1'000;
  return {static_cast<time_t>(ns / kPerSecond), static_cast<suseconds_t>(ns % kPerSecond / kPerMicrosecond)};
}

}  // namespace omig
