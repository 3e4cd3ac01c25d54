// SPDX-License-Identifier: Apache-2.0
// Writes to a pipe that the host has posted. They travel as a call with a number that no kernel has. This header is
// freestanding, as link.h is.
#pragma once

#include "lib/base/types.h"
#include "lib/wire/numbers.h"

namespace omig::wire {

inline constexpr u32 kMostPieceBytes = 4096;  // This is PIPE_BUF, so each write is atomic.

// Its bytes follow it.
struct PipePiece {
  u32 bytes = 0;
};

}  // namespace omig::wire
