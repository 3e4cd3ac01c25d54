// SPDX-License-Identifier: Apache-2.0
// The guest's seccomp program, generated from the table by libseccomp: local calls allowed, everything else notified,
// foreign architectures and x32 killed.
#pragma once

#include <linux/filter.h>

#include <optional>
#include <span>
#include <vector>

#include "lib/base/types.h"

namespace omig::syscalls {

// Throws std::runtime_error with libseccomp's reason.
std::vector<sock_filter> build_filter();

// A call, if all that is said of its arguments holds.
struct TracedCall {
  struct Condition {
    u32 argument;
    u64 mask, value;
  };
  u32 nr = 0;
  std::vector<Condition> conditions{};
  std::optional<u32> nonzero_argument{};
};
// Returns a further program, which stops these calls for the tracer unless the first one notifies them. Throws as well.
std::vector<sock_filter> build_tracing_filter(std::span<const TracedCall> calls);

}  // namespace omig::syscalls
