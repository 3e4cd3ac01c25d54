// SPDX-License-Identifier: Apache-2.0
// What the engine and movers agree on for checkpoints on disk (docs/internals/checkpoints.md). Shared mappings of
// deleted files stand in for the program's large anonymous ones. The program never runs on them: after a recovery its
// threads are *parked* until it has left again or home has room. This header is freestanding.
#pragma once

#include "lib/base/types.h"

namespace omig {

inline constexpr char kCheckpointDirectory[] = "/var/tmp";
inline constexpr char kCheckpointName[] = "/.omig-checkpoint-";  // The name of each file begins like this.
// A parked thread sleeps in the engine, in a select with this as the sixth argument. Its slot has the program's state.
inline constexpr u64 kParkedMark = 0x64656b726170;

}  // namespace omig
