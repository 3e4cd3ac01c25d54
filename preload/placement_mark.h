// SPDX-License-Identifier: Apache-2.0
// A program that waits to be placed reads homed's answer with this in an unused argument of the call. A host that sees
// it knows the answer, because the program has arrived. This header is freestanding.
#pragma once

#include "lib/base/types.h"

namespace omig {

inline constexpr u64 kPlacementMark = 0x616c702d67696d6f;  // "omig-pla"

}  // namespace omig
