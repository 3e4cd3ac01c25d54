// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/content_reader.h"

#include <sys/vfs.h>

#include "homed/host/store/file_memo.h"
#include "homed/host/store/files.h"
#include "homed/host/store/sha256.h"
#include "lib/os/file.h"

namespace omig::host {
namespace {

FileMemo<Sha256> small_files_hashes;

// No program may come to read the file, so its access time is left alone where the kernel allows that.
Fd open_to_hash(const std::string& path) {
  constexpr int kFlags = O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_NOCTTY | O_CLOEXEC;
  Fd file(open(path.c_str(), kFlags | O_NOATIME));
  return file ? std::move(file) : Fd(open(path.c_str(), kFlags));
}

std::optional<Described> describe_open_file(int fd) {
  struct stat status {};
  struct statfs system {};
  if (fstat(fd, &status) != 0 || !S_ISREG(status.st_mode) || fstatfs(fd, &system) != 0) return std::nullopt;
  Described described;
  std::memcpy(described.status, &status, sizeof status);
  described.fs_type = static_cast<u64>(system.f_type);
  described.now_s = time(nullptr);
  return described;
}

// `bytes` gets the file's bytes if it had to be read, or if they are wanted.
bool hash_small_file(int fd, bool wants_bytes, NameContent* content, std::string* bytes) {
  const struct stat status = content->opened.stat();
  if (const std::optional<Sha256> known = small_files_hashes.find(status); known && !wants_bytes) {
    content->hash = *known;
    return true;
  }
  *bytes = read_to_end(fd, NameContent::kMostSmall).value_or("");
  Sha256Hasher hasher;
  hasher.add(bytes->data(), bytes->size());
  const std::optional<Sha256> hash = hasher.finish();
  if (std::ssize(*bytes) != status.st_size || !hash) return false;
  content->hash = *hash;
  small_files_hashes.remember(status, content->hash);
  return true;
}

}  // namespace

std::optional<NameItem> read_content(const ContentQuestion& question, const std::string& cache_dir) {
  const NameItem refusal{NameItem::Kind::content, question.path};
  const Fd file = open_to_hash(question.path);
  const std::optional<Described> opened = describe_open_file(file.get());
  if (!opened) return refusal;
  NameContent content{*opened};
  if (!opened->is_settled()) return NameItem::of(refusal.kind, refusal.path, content);
  const auto size = static_cast<u64>(opened->stat().st_size);
  if (size > NameContent::kMostBytes) return refusal;
  if (size > NameContent::kMostSmall && !question.may_take_long) return std::nullopt;

  const bool sends_bytes = question.wants_bytes && size <= NameContent::kMostSentAlong;
  std::string bytes;
  const bool is_hashed = size <= NameContent::kMostSmall
                             ? hash_small_file(file.get(), sends_bytes, &content, &bytes)
                             : hex_decode(FileCatalogue(cache_dir).hash_of(file.get(), opened->stat()),
                                          content.hash.data(), content.hash.size());
  const std::optional<Described> afterwards = describe_open_file(file.get());
  if (!is_hashed || !afterwards || !afterwards->is_same_version(*opened)) return refusal;
  NameItem item = NameItem::of(refusal.kind, refusal.path, content);
  if (sends_bytes) item.data += bytes;
  return item;
}

}  // namespace omig::host
