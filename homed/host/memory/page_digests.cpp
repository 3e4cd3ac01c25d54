// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/page_digests.h"

#include <stdexcept>
#include <utility>

#include "lib/link/peer.h"

namespace omig::host {

PageDigests::Key PageDigests::random_key() {
  Key key;
  fill_random(key.data(), key.size());
  return key;
}

PageDigests::PageDigests(const Key& key) : key_(key), context_(EVP_CIPHER_CTX_new(), &EVP_CIPHER_CTX_free) {
  if (!context_ || EVP_EncryptInit_ex(context_.get(), EVP_aes_128_gcm(), nullptr, key_.data(), nullptr) != 1)
    throw std::runtime_error("OpenSSL has no AES-GCM, or no memory");
}

wire::PageDigest PageDigests::of(std::span<const u8> page) {
  constexpr std::array<u8, wire::kNonceBytes> kNonce{};
  wire::PageDigest digest;
  int ignored = 0;
  if (EVP_EncryptInit_ex(context_.get(), nullptr, nullptr, nullptr, kNonce.data()) != 1 ||
      EVP_EncryptUpdate(context_.get(), nullptr, &ignored, page.data(), static_cast<int>(page.size())) != 1 ||
      EVP_EncryptFinal_ex(context_.get(), reinterpret_cast<u8*>(&digest), &ignored) != 1 ||
      EVP_CIPHER_CTX_ctrl(context_.get(), EVP_CTRL_AEAD_GET_TAG, sizeof digest, &digest) != 1)
    throw std::runtime_error("OpenSSL cannot compute the digest of a page");
  return digest;
}

bool PageDigests::has(u64 address) const {
  const auto chunk = chunks_.find(address / kChunkBytes);
  return chunk != chunks_.end() && chunk->second[address / kPageSize % kChunkPages] != wire::PageDigest();
}

bool PageDigests::exchange(u64 address, const wire::PageDigest& digest) {
  return std::exchange(chunks_[address / kChunkBytes][address / kPageSize % kChunkPages], digest) != digest;
}

}  // namespace omig::host
