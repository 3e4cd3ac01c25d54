// SPDX-License-Identifier: Apache-2.0
// Reads a file that a guest has mapped, through home's own mapping of it. This header is freestanding, as link.h is.
#pragma once

#include "lib/wire/link.h"

namespace omig::wire {

// One kReadPin asks for at most so many.
inline constexpr u64 kMostPinBytes = 256U << 10;

}  // namespace omig::wire
