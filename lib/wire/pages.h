// SPDX-License-Identifier: Apache-2.0
// Pages that are sent while their process runs, to another host or to a deputy. This header is freestanding, as link.h
// is.
#pragma once

#include "lib/wire/link.h"

namespace omig::wire {

// A batch is a PagesHead, its runs, and the bytes of all runs in their order.
struct PagesHead {
  u32 runs = 0;
  u32 compressed_bytes = 0;  // Unless this is 0, the bytes are one LZ4 block of this size.
};

// This has the layout of an iovec.
struct PageRun {
  u64 address = 0;
  u64 bytes = 0;
};

inline constexpr u32 kBatchPages = 64;
inline constexpr u64 kBatchBytes = kBatchPages * kPageSize;
inline constexpr u64 kMostBatchMessage = sizeof(PagesHead) + kBatchPages * sizeof(PageRun) + kBatchBytes;

// Returns the number of bytes in these runs, or 0 if they are not whole pages that fit into a batch.
constexpr u64 bytes_in(const PageRun* runs, u32 count) {
  u64 sum = 0;
  for (u32 i = 0; i < count; ++i) {
    if ((runs[i].address | runs[i].bytes) % kPageSize != 0 || runs[i].bytes == 0 || runs[i].bytes > kBatchBytes)
      return 0;
    sum += runs[i].bytes;
  }
  return sum <= kBatchBytes ? sum : 0;
}

inline constexpr u32 kDigestKeyBytes = 16;
inline constexpr u64 kMostDigestedBytes = 8U << 20;

struct DigestRequest {
  u8 key[kDigestKeyBytes] = {};
  PageRun pages;
};

// The AES-128-GMAC of a page, with a nonce of zeros. Under a random key that the program does not know, two different
// pages have the same one with a probability below 2^-119. All zeros stand for a page that is not there.
struct PageDigest {
  u64 low = 0, high = 0;
  bool operator==(const PageDigest&) const = default;
};

// The digest of a block covers its bytes up to the file's end. It is all zeros if they cannot be read.
struct FileDigestRequest {
  static constexpr u32 kBlockBytes = 32 << 10, kMostBlocks = 24;

  u8 key[kDigestKeyBytes] = {};
  u32 fd = 0, blocks = 0;
  u64 offsets[kMostBlocks] = {};
};

}  // namespace omig::wire
