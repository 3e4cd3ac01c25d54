// SPDX-License-Identifier: Apache-2.0
// Reads a file that a guest has mapped, through home's own mapping of it. This header is freestanding, as link.h is.
#pragma once

#include "lib/wire/link.h"

namespace omig::wire {

// ThreadExtra::able has this bit if the signal link takes the following frame.
inline constexpr u32 kAbleToReadPins = 1U << 20;

// The body is a PageRun. The reply has all of its bytes, or none and -EFAULT where the program would get SIGBUS.
inline constexpr Type kReadPin{40};
inline constexpr u64 kMostPinBytes = 256U << 10;

}  // namespace omig::wire
