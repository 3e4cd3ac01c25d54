// SPDX-License-Identifier: Apache-2.0
// What programs and homed's announce.sock have in common. This header is freestanding.
#pragma once

#include "lib/wire/link.h"

namespace omig::wire {

// A datagram to homed's announce.sock: the sender is, or is about to become, a program that can move.
struct Announcement {
  u32 magic = kMagic;
  i32 pid = 0;
};

// While the socket has this bit in its mode (S_ISVTX), homed finds most programs without one.
inline constexpr u32 kAnnouncementsMuted = 01000;

}  // namespace omig::wire
