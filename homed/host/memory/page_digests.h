// SPDX-License-Identifier: Apache-2.0
// What the other side of a move has in each page, by keyed digests (lib/wire/pages.h). With them changed pages are
// found where the kernel does not track writes, and among the pages that home has kept.
#pragma once

#include <openssl/evp.h>

#include <array>
#include <memory>
#include <span>
#include <unordered_map>

#include "lib/wire/pages.h"

namespace omig::host {

class PageDigests {
 public:
  using Key = std::array<u8, wire::kDigestKeyBytes>;

  static Key random_key();
  // Throws std::runtime_error if OpenSSL fails, as does of().
  explicit PageDigests(const Key& key = random_key());

  const Key& key() const { return key_; }
  wire::PageDigest of(std::span<const u8> page);

  bool has(u64 address) const;
  // Notes what the other side has at this address. Returns true if it had something else.
  bool exchange(u64 address, const wire::PageDigest& digest);
  void clear() { chunks_.clear(); }

 private:
  static constexpr u64 kChunkPages = 512;
  static constexpr u64 kChunkBytes = kChunkPages * kPageSize;

  const Key key_;
  std::unique_ptr<EVP_CIPHER_CTX, decltype(&EVP_CIPHER_CTX_free)> context_;
  std::unordered_map<u64, std::array<wire::PageDigest, kChunkPages>> chunks_;
};

}  // namespace omig::host
