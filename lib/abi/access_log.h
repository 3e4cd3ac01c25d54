// SPDX-License-Identifier: Apache-2.0
// The access log: the absolute paths that a process has used at home, in order. libomig.so keeps it in the process' own
// memory, and the file server reads it to foresee what the process' relatives will need (docs/internals/cache.md). A
// program keeps its library for life, so no field may change. This header is freestanding.
#pragma once

#include "lib/abi/direct_calls.h"
#include "lib/image/anchor.h"

namespace omig::direct {

// The log's address stands here. The page is mapped on every node, and no release uses its end while a program runs.
inline constexpr u64 kAccessLogPointer = kAnchorAddress + kPageSize - sizeof(u64);
static_assert(sizeof(Anchor) + sizeof(u64) <= kPageSize && sizeof(GuestPage) + sizeof(u64) <= kPageSize);

struct AccessLog {
  static constexpr u64 kMagic = 0x676f6c2d67696d6f, kLongestPath = 512, kRecordBytes = 512 << 10;
  static constexpr char kStat = 's', kOpen = 'o';

  struct Head {
    u64 magic;
    u64 used_bytes;  // It may exceed kRecordBytes.
  } head;
  // A record is kStat or kOpen, a path and a zero. Its first byte is written last.
  char records[kRecordBytes];  // NOLINT(modernize-avoid-c-arrays): There is no C++ library here.
};

}  // namespace omig::direct
