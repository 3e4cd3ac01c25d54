// SPDX-License-Identifier: Apache-2.0
#include "lib/os/file.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <climits>
#include <cstdio>
#include <cstdlib>
#include <utility>

#include "lib/os/fd.h"

namespace omig {

namespace {

bool write_fully(int fd, std::string_view text) {
  while (!text.empty()) {
    const ssize_t written = write(fd, text.data(), text.size());
    if (written < 0 && errno == EINTR) continue;
    if (written == 0) errno = ENOSPC;
    if (written <= 0) return false;
    text.remove_prefix(static_cast<size_t>(written));
  }
  return true;
}

std::string parent_directory(const std::string& path) {
  const size_t slash = path.rfind('/');
  return slash == std::string::npos ? "." : path.substr(0, slash + 1);
}

}  // namespace

std::optional<std::string> read_to_end(int fd, size_t max_bytes) {
  std::string text;
  char block[16384];
  // Files in /proc return short reads before their end, so only a read of zero bytes ends the loop.
  while (text.size() < max_bytes) {
    const ssize_t got = read(fd, block, std::min(sizeof block, max_bytes - text.size()));
    if (got < 0 && errno == EINTR) continue;
    if (got < 0) return std::nullopt;
    if (got == 0) break;
    text.append(block, static_cast<size_t>(got));
  }
  return text;
}

std::optional<std::string> read_text_file(const std::string& path, size_t max_bytes) {
  const Fd file(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  return file ? read_to_end(file.get(), max_bytes) : std::nullopt;
}

std::string read_file(const std::string& path, size_t max_bytes) {
  return read_text_file(path, max_bytes).value_or(std::string());
}

bool write_file_in_place(const std::string& path, std::string_view text) {
  const Fd file(open(path.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0666));
  return file && write_fully(file.get(), text);
}

StagedFile::StagedFile(std::string path, Durability durability) : path_(std::move(path)), durability_(durability) {}

StagedFile::StagedFile(StagedFile&& other) noexcept
    : path_(std::exchange(other.path_, {})), durability_(other.durability_) {}

StagedFile& StagedFile::operator=(StagedFile&& other) noexcept {
  std::swap(path_, other.path_);
  std::swap(durability_, other.durability_);
  return *this;
}

StagedFile::~StagedFile() {
  if (path_.empty()) return;
  const int cause = errno;  // The caller is about to report why the write or the rename failed.
  unlink(staging_path(path_).c_str());
  errno = cause;
}

std::optional<StagedFile> StagedFile::write(std::string path, std::string_view text, Durability durability) {
  const std::string staging = staging_path(path);
  const auto create = [&] { return Fd(open(staging.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600)); };
  Fd file = create();
  // A leftover is not reused, because it might be a link or be readable by others.
  if (!file && errno == EEXIST && unlink(staging.c_str()) == 0) file = create();
  if (!file) return std::nullopt;
  StagedFile staged(std::move(path), durability);
  if (!write_fully(file.get(), text)) return std::nullopt;
  if (durability == Durability::synced && fsync(file.get()) != 0) return std::nullopt;
  return staged;
}

bool StagedFile::commit() {
  if (rename(staging_path(path_).c_str(), path_.c_str()) != 0) return false;
  // Every reader sees the new contents by now, so a failed flush must not be reported as "nothing has changed".
  if (durability_ == Durability::synced) sync_directory(parent_directory(path_));
  release();
  return true;
}

bool replace_file(const std::string& path, std::string_view text) {
  auto staged = StagedFile::write(path, text);
  return staged && staged->commit();
}

bool replace_file_for_now(const std::string& path, std::string_view text) {
  auto staged = StagedFile::write(path, text, StagedFile::Durability::unsynced);
  return staged && staged->commit();
}

bool sync_directory(const std::string& path) {
  const Fd directory(open(path.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  // Some network and FUSE file systems cannot flush a directory, and say so with EINVAL.
  return directory && (fsync(directory.get()) == 0 || errno == EINVAL);
}

std::string canonical_path(const std::string& path) {
  char resolved[PATH_MAX];
  return realpath(path.c_str(), resolved) != nullptr ? resolved : path;
}

}  // namespace omig
