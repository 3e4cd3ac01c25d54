// SPDX-License-Identifier: Apache-2.0
// The digests by which nodes compare the contents of files (docs/internals/memory.md). A digest is either a SHA-256,
// which all releases know, or a key and the AES-GMAC under that key, which is many times faster to compute. So whoever
// has a digest can check it, and nobody who only supplies a file can make it look like another.
#pragma once

#include <openssl/evp.h>

#include <array>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>

#include "lib/base/types.h"

namespace omig::host {

using FileDigest = std::array<u8, 32>;

// Says how digests are made. The default is SHA-256.
class DigestMethod {
 public:
  DigestMethod() = default;
  // Each of these gives SHA-256 for a text that is not 32 bytes in hexadecimal.
  static DigestMethod keyed_by(std::string_view secret_hex);
  static DigestMethod of(std::string_view digest_hex);
  static DigestMethod of(const FileDigest& digest);

  // This is empty for SHA-256. Otherwise each digest begins with it.
  std::span<const u8> key() const { return key_ ? std::span<const u8>(*key_) : std::span<const u8>(); }
  bool operator==(const DigestMethod&) const = default;

 private:
  std::optional<std::array<u8, 16>> key_;
};

class FileHasher {
 public:
  explicit FileHasher(const DigestMethod& method);

  void add(const void* data, size_t bytes);
  // Returns nothing if OpenSSL has failed at any step.
  std::optional<FileDigest> finish();

 private:
  DigestMethod method_;
  std::unique_ptr<EVP_MD_CTX, decltype(&EVP_MD_CTX_free)> sha256_{nullptr, &EVP_MD_CTX_free};
  std::unique_ptr<EVP_CIPHER_CTX, decltype(&EVP_CIPHER_CTX_free)> gmac_{nullptr, &EVP_CIPHER_CTX_free};
  bool is_good_ = false;
};

// Returns nothing if the file has grown beyond `most_bytes`.
std::optional<FileDigest> digest_of_file(int fd, off_t most_bytes, const DigestMethod& method,
                                         const std::function<void()>& after_chunk);

}  // namespace omig::host
