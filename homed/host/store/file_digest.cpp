// SPDX-License-Identifier: Apache-2.0
#include "homed/host/store/file_digest.h"

#include <unistd.h>

#include <algorithm>
#include <climits>

#include "lib/link/peer.h"

namespace omig::host {
namespace {

// Each key begins with this. One SHA-256 in four billion does too, and its file then only counts as different.
constexpr std::array<u8, 4> kKeyMark{'g', 'm', 'a', 'c'};

}  // namespace

DigestMethod DigestMethod::keyed_by(std::string_view secret_hex) {
  FileDigest secret{};
  if (!hex_decode(secret_hex, secret.data(), secret.size())) return {};
  std::ranges::copy(kKeyMark, secret.begin());
  return of(secret);
}

DigestMethod DigestMethod::of(std::string_view digest_hex) {
  FileDigest digest{};
  return hex_decode(digest_hex, digest.data(), digest.size()) ? of(digest) : DigestMethod();
}

DigestMethod DigestMethod::of(const FileDigest& digest) {
  DigestMethod method;
  if (!std::ranges::equal(std::span(digest).first(kKeyMark.size()), kKeyMark)) return method;
  auto& key = method.key_.emplace();
  std::copy_n(digest.begin(), key.size(), key.begin());
  return method;
}

// The nonce may repeat, because a tag is shown only to those who get the key with it.
FileHasher::FileHasher(const DigestMethod& method) : method_(method) {
  constexpr std::array<u8, 12> kZeroNonce{};
  if (method.key().empty()) {
    sha256_.reset(EVP_MD_CTX_new());
    is_good_ = sha256_ && EVP_DigestInit_ex(sha256_.get(), EVP_sha256(), nullptr) == 1;
  } else {
    // Looking the cipher up takes longer than hashing a small file.
    static const EVP_CIPHER* const cipher = EVP_CIPHER_fetch(nullptr, "AES-128-GCM", nullptr);
    gmac_.reset(EVP_CIPHER_CTX_new());
    is_good_ = gmac_ && EVP_EncryptInit_ex(gmac_.get(), cipher, nullptr, method.key().data(), kZeroNonce.data()) == 1;
  }
}

void FileHasher::add(const void* data, size_t bytes) {
  if (!is_good_ || bytes == 0) return;
  int ignored = 0;
  is_good_ = sha256_
                 ? EVP_DigestUpdate(sha256_.get(), data, bytes) == 1
                 : bytes <= INT_MAX && EVP_EncryptUpdate(gmac_.get(), nullptr, &ignored, static_cast<const u8*>(data),
                                                         static_cast<int>(bytes)) == 1;
}

std::optional<FileDigest> FileHasher::finish() {
  FileDigest digest{};
  if (!is_good_) return std::nullopt;
  if (sha256_)
    return EVP_DigestFinal_ex(sha256_.get(), digest.data(), nullptr) == 1 ? std::optional(digest) : std::nullopt;
  std::ranges::copy(method_.key(), digest.begin());
  const std::span<u8> tag = std::span(digest).subspan(method_.key().size());
  int ignored = 0;
  const bool is_made =
      EVP_EncryptFinal_ex(gmac_.get(), tag.data(), &ignored) == 1 &&
      EVP_CIPHER_CTX_ctrl(gmac_.get(), EVP_CTRL_AEAD_GET_TAG, static_cast<int>(tag.size()), tag.data()) == 1;
  return is_made ? std::optional(digest) : std::nullopt;
}

std::optional<FileDigest> digest_of_file(int fd, off_t most_bytes, const DigestMethod& method,
                                         const std::function<void()>& after_chunk) {
  FileHasher hasher(method);
  const auto chunk = std::make_unique_for_overwrite<std::array<u8, 120 << 10>>();  // malloc would map a larger one.
  for (off_t at = 0; const ssize_t got = pread(fd, chunk->data(), chunk->size(), at); at += got) {
    if (got < 0 || at + got > most_bytes) return std::nullopt;
    hasher.add(chunk->data(), static_cast<size_t>(got));
    after_chunk();
  }
  return hasher.finish();
}

}  // namespace omig::host
