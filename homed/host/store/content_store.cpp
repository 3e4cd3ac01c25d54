// SPDX-License-Identifier: Apache-2.0
#include "homed/host/store/content_store.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/statvfs.h>

#include <climits>

#include "homed/host/store/files.h"
#include "homed/process/named_files.h"
#include "lib/os/file.h"
#include "lib/os/regular_file.h"

namespace omig::host {
namespace {

// A reference has the version of this node's file, and its path. It has the sticky bit, and is shorter than the file.
constexpr off_t kMostReferenceBytes = 2 * PATH_MAX;

Fd follow_reference(int reference) {
  const std::string text = read_to_end(reference, kMostReferenceBytes).value_or("");
  const size_t path_at = std::min(text.find('/'), text.size());
  Fd own = open_named_file(text.substr(path_at));
  struct stat status{};
  return own && fstat(own.get(), &status) == 0 && name_of_version(status) == text.substr(0, path_at) ? std::move(own)
                                                                                                     : Fd();
}

bool write_pieces(int out, u64 size, const NextPiece& next_piece, const std::optional<FileDigest>& expected) {
  FileHasher hasher(expected ? DigestMethod::of(*expected) : DigestMethod());
  for (u64 done = 0; done < size;) {
    const std::shared_ptr<const std::string> piece = next_piece(done);
    if (!piece || write(out, piece->data(), piece->size()) != std::ssize(*piece)) return false;
    if (expected) hasher.add(piece->data(), piece->size());
    done += piece->size();
  }
  return !expected || hasher.finish() == expected;
}

void put_in_store(const std::string& store, const struct stat& version, mode_t mode,
                  const std::function<bool(int out)>& fill) {
  const std::string path = path_of_content(store, name_of_version(version));
  const std::string temporary = fmt::format("{}.{}", path, gettid());
  mkdir((store + "/contents").c_str(), 0700);
  unlink(temporary.c_str());  // A leftover would keep its mode.
  const Fd out(open(temporary.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode));
  if (!out || !fill(out.get()) || rename(temporary.c_str(), path.c_str()) != 0) unlink(temporary.c_str());
}

// The store may be in memory, and homed trims it only now and then.
bool has_room_for(const std::string& store, u64 bytes) {
  constexpr u64 kEnoughLeft = 4ULL << 30;
  struct statvfs system{};
  return statvfs(store.c_str(), &system) == 0 &&
         system.f_bavail * system.f_frsize > bytes + std::min(system.f_blocks * system.f_frsize / 2, kEnoughLeft);
}

}  // namespace

std::string name_of_version(const struct stat& status) {
  return fmt::format("{:x}-{}-{}-{}.{}-{}.{}", status.st_dev, status.st_ino, status.st_size, status.st_mtim.tv_sec,
                     status.st_mtim.tv_nsec, status.st_ctim.tv_sec, status.st_ctim.tv_nsec);
}

bool is_name_of_version(std::string_view text) {
  return !text.empty() && text.find_first_not_of("0123456789abcdef.-") == std::string_view::npos;
}

std::string path_of_content(const std::string& store, std::string_view version) {
  return fmt::format("{}/contents/{}", store, version);
}

void note_use(int stored) {
  constexpr time_t kEveryS = 600;
  if (struct stat status{}; fstat(stored, &status) == 0 && time(nullptr) - status.st_mtime > kEveryS)
    futimens(stored, nullptr);
}

bool can_map_from(const std::string& store) {
  struct statvfs system{};
  return statvfs(store.c_str(), &system) == 0 && (system.f_flag & ST_NOEXEC) == 0;
}

Fd open_own_file(const std::string& path, u64 size) {
  Fd file = open_named_file(path);
  return file && static_cast<u64>(lseek(file.get(), 0, SEEK_END)) == size ? std::move(file) : Fd();
}

Fd open_stored_content(const std::string& store, const struct stat& version) {
  Fd content(open(path_of_content(store, name_of_version(version)).c_str(), O_RDONLY | O_CLOEXEC | O_NOFOLLOW));
  struct stat status{};
  if (!content || fstat(content.get(), &status) != 0) return {};
  note_use(content.get());
  if (status.st_size == version.st_size) return content;
  // A power failure may have left a copy short, and its bytes must not be taken for a reference.
  return (status.st_mode & S_ISVTX) != 0 ? follow_reference(content.get()) : Fd();
}

Fd refer_to_own_file(const std::string& store, const struct stat& version, const image::File& file) {
  if (version.st_size <= kMostReferenceBytes || !is_installed_file(file.path)) return {};
  struct stat before{};
  if (lstat(file.path.c_str(), &before) != 0 || !can_map_from(file.path) ||
      !FileCatalogue(store).open_if_same(file.path, file, FileCatalogue::Reader::anybody))
    return {};
  const std::string text = name_of_version(before) + file.path;
  put_in_store(store, version, S_ISVTX | 0600,
               [&](int out) { return write(out, text.data(), text.size()) == std::ssize(text); });
  return open_stored_content(store, version);
}

Fd store_content(const std::string& store, const struct stat& version, const NextPiece& next_piece,
                 const std::optional<FileDigest>& expected) {
  constexpr u64 kMostInMemory = 64 << 20;
  const auto size = static_cast<u64>(version.st_size);
  if (store.empty() || !has_room_for(store, size)) {
    const Fd out = size <= kMostInMemory ? empty_copy(0) : Fd();
    if (!out || !write_pieces(out.get(), size, next_piece, expected)) return {};
    return reopen_for_reading(out.get());
  }
  put_in_store(store, version, 0600, [&](int out) { return write_pieces(out, size, next_piece, expected); });
  return open_stored_content(store, version);
}

}  // namespace omig::host
