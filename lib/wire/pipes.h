// SPDX-License-Identifier: Apache-2.0
// Writes to a pipe that the host has posted. They travel as a call with a number that no kernel has. This header is
// freestanding, as link.h is.
#pragma once

#include "lib/base/types.h"

namespace omig::wire {

// ThreadExtra::able has this bit if the engine knows the following call, and describes the room in a pipe.
inline constexpr u32 kAbleToFillPipes = 1U << 21;

// The arguments are a descriptor, the address of pieces, and their length in all. Each piece is a write of its
// own, because joined ones would fill the pipe's pages less well. The result is 0, or an errno without a signal.
inline constexpr u32 kPipeCall = 0x10002;

inline constexpr u32 kMostPieceBytes = 4096;  // This is PIPE_BUF, so each write is atomic.

// Its bytes follow it.
struct PipePiece {
  u32 bytes = 0;
};

}  // namespace omig::wire
