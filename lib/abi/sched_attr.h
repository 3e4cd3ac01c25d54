// SPDX-License-Identifier: Apache-2.0
// Since Linux 6.12 any thread may ask for a short time slice. It then runs soon after it wakes, even on a crowded CPU,
// but gets no larger share of it. Older kernels report a slice of 0 and ignore the request.
#pragma once

#include "lib/base/types.h"

namespace omig {

// This is the first version of struct sched_attr, from sched_setattr(2).
struct SchedAttr {
  u32 size = sizeof(SchedAttr);
  u32 policy = 0;
  u64 flags = 0;
  i32 nice = 0;
  u32 priority = 0;
  u64 slice_ns = 0;
  u64 deadline_ns = 0;
  u64 period_ns = 0;

  // Returns a request that changes nothing else. A slice of 0 stands for the kernel's default.
  SchedAttr with_slice(u64 ns) const {
    constexpr u64 kKeepPolicy = 8;
    return {.flags = kKeepPolicy, .nice = nice, .priority = priority, .slice_ns = ns};
  }
};

// The odd value tells omig's slice from one that a program has chosen.
inline constexpr u64 kShortSlice_ns = 300'007;

}  // namespace omig
