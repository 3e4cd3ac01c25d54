// SPDX-License-Identifier: Apache-2.0
// The delegation area: memory that a host shares with one guest, and from which libomig.so answers calls on cached
// files without a trap (docs/internals/delegation.md). A program keeps its library for life, so nothing here may
// change. This header is freestanding.
#pragma once

#include "lib/image/anchor.h"

namespace omig::direct {

// A process may move between any two instructions, so this range is mapped on every node. At home the library does
// that, and away it is part of the host's work area in all releases.
inline constexpr u64 kDelegationAddress = kAnchorAddress + kPageSize;
inline constexpr u64 kDelegationBytes = 0x3e000;

inline constexpr u64 kStatusBytes = 144;  // This is the size of a struct stat.

// NOLINTBEGIN(modernize-avoid-c-arrays): There is no C++ library here.
struct DelegatedFile {
  // The upper half of `state` differs for each delegation. The host clears kValid before it changes any other field.
  static constexpr u64 kValid = 1U << 31, kUsed = 1U << 30, kClosed = 1U << 29, kBytesRead = kClosed - 1;

  u64 state;
  i32 fd;
  u16 is_whole;  // Without this the library may only take bytes.
  u16 has_end;   // The file ends with the window.
  u64 offset;    // The window has the file's bytes from here on.
  u64 bytes;
  u8 status[kStatusBytes];
};

struct DelegatedName {
  u64 serial;  // It differs for each answer, and is 0 while there is none.
  u8 status[kStatusBytes];
  char path[296];
};

struct DelegationArea {
  static constexpr u64 kNames = 8, kWindowBytes = kDelegationBytes - kPageSize;

  DelegatedFile file;
  DelegatedName names[kNames];
  alignas(kPageSize) u8 window[kWindowBytes];
};
// NOLINTEND(modernize-avoid-c-arrays)
static_assert(sizeof(DelegationArea) == kDelegationBytes);

}  // namespace omig::direct
