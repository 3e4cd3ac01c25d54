// SPDX-License-Identifier: Apache-2.0
// The delegation area: memory that a host shares with one guest, and from which libomig.so answers calls on cached
// files without a trap (docs/internals/delegation.md). A program keeps its library for life, so no field may
// change. This header is freestanding.
#pragma once

#include "lib/base/fnv.h"
#include "lib/image/anchor.h"

namespace omig::direct {

// A process may move between any two instructions, so this range is mapped on every node. At home the library does
// that, and away it is part of the host's work area in all releases.
inline constexpr u64 kDelegationAddress = kAnchorAddress + kPageSize;
inline constexpr u64 kDelegationBytes = 0x3e000;
inline constexpr u64 kAnchorAndDelegationBytes = kPageSize + kDelegationBytes;

inline constexpr u64 kStatusBytes = 144;  // This is the size of a struct stat.

// NOLINTBEGIN(modernize-avoid-c-arrays): There is no C++ library here.
struct DelegatedFile {
  // The upper half of `state` differs for each delegation. The host clears kValid before it changes any other field.
  static constexpr u64 kValid = 1U << 31, kUsed = 1U << 30, kClosed = 1U << 29, kPosition = kClosed - 1;
  static constexpr u64 kExtents = 16;

  // A part of the file that is in the window.
  struct Extent {
    u64 offset;
    u32 bytes, in_window;

    bool has(u64 at, u64 count) const volatile { return at - offset < bytes && count <= bytes - (at - offset); }
  };

  u64 state;
  i32 fd;
  u16 may_seek;  // Without this the library takes each byte only once, and does not tell where the file ends.
  u16 is_whole;  // It may also describe and close the file.
  u64 base;      // The file's offset is this plus the position in `state`.
  u64 size;
  Extent extents[kExtents];
  u8 status[kStatusBytes];
};

struct DelegatedName {
  u64 serial;  // It differs for each answer, and is 0 while there is none.
  u8 status[kStatusBytes];
  char path[280];
};

// A directory in which the guest keeps looking for names in vain. The fnv_hash of its names is in a Bloom filter,
// so one that the filter lacks is surely absent.
struct SearchedDirectory {
  static constexpr u32 kFilterBits = 2560, kBitsPerName = 2;

  static constexpr u32 bit_for(u64 hash, u32 which) { return static_cast<u32>(hash >> 32 * which) % kFilterBits; }

  u8 prefix_bytes;
  u8 is_canonical;
  char prefix[190];  // The guest's paths begin with this. It is empty or ends with a slash.
  u8 filter[kFilterBits / 8];
};

struct DelegationArea {
  static constexpr u64 kNames = 8, kWindowBytes = kDelegationBytes - kPageSize;
  // The searched directories are at the end of the window, so a host that grants them uses less of it for files.
  static constexpr u64 kDirectories = 64, kDirectoriesAt = kWindowBytes - kDirectories * sizeof(SearchedDirectory);
  // Before them are some of their entries that exist and are no links. Each is a byte with its length, and its name.
  static constexpr u64 kEntriesBytes = 20 << 10, kEntriesAt = kDirectoriesAt - kEntriesBytes;

  DelegatedFile file;
  DelegatedName names[kNames];
  u64 search;  // Its upper half differs for each grant of directories, and the lower is their number.
  u16 entries_at[kDirectories + 1];  // Those of each directory end where those of the next begin.
  alignas(kPageSize) u8 window[kWindowBytes];
};
// NOLINTEND(modernize-avoid-c-arrays)
static_assert(sizeof(DelegationArea) == kDelegationBytes && sizeof(DelegatedFile) == 432 &&
              sizeof(DelegatedName) == 432 && sizeof(SearchedDirectory) == 512);

}  // namespace omig::direct
