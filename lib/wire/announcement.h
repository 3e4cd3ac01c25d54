// SPDX-License-Identifier: Apache-2.0
// What programs and homed's announce.sock have in common. This header is freestanding.
#pragma once

#include "lib/wire/link.h"

namespace omig::wire {

// While the socket has this bit in its mode (S_ISVTX), only a program that will wait for its place need announce itself.
inline constexpr u32 kAnnouncementsMuted = 01000;

}  // namespace omig::wire
