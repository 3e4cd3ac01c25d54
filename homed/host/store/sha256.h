// SPDX-License-Identifier: Apache-2.0
// The hash by which nodes compare the contents of files.
#pragma once

#include <openssl/evp.h>

#include <array>
#include <memory>
#include <optional>

#include "lib/base/types.h"

namespace omig::host {

using Sha256 = std::array<u8, 32>;

class Sha256Hasher {
 public:
  Sha256Hasher() : is_good_(context_ && EVP_DigestInit_ex(context_.get(), EVP_sha256(), nullptr) == 1) {}

  void add(const void* data, size_t bytes) {
    is_good_ = is_good_ && EVP_DigestUpdate(context_.get(), data, bytes) == 1;
  }
  // Returns nothing if OpenSSL has failed at any step.
  std::optional<Sha256> finish() {
    Sha256 hash{};
    return is_good_ && EVP_DigestFinal_ex(context_.get(), hash.data(), nullptr) == 1 ? std::optional(hash)
                                                                                     : std::nullopt;
  }

 private:
  std::unique_ptr<EVP_MD_CTX, decltype(&EVP_MD_CTX_free)> context_{EVP_MD_CTX_new(), &EVP_MD_CTX_free};
  bool is_good_;
};

}  // namespace omig::host
