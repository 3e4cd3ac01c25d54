// SPDX-License-Identifier: Apache-2.0
#include "homed/host/store/content_store.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/statvfs.h>

#include "homed/host/store/files.h"

namespace omig::host {
namespace {

std::string path_of_content(const std::string& store, const struct stat& status) {
  return fmt::format("{}/contents/{:x}-{}-{}-{}.{}-{}.{}", store, status.st_dev, status.st_ino, status.st_size,
                     status.st_mtim.tv_sec, status.st_mtim.tv_nsec, status.st_ctim.tv_sec, status.st_ctim.tv_nsec);
}

bool write_pieces(int out, u64 size, const NextPiece& next_piece, const std::optional<Sha256>& expected) {
  Sha256Hasher hasher;
  for (u64 done = 0; done < size;) {
    const std::shared_ptr<const std::string> piece = next_piece(done);
    if (!piece || write(out, piece->data(), piece->size()) != std::ssize(*piece)) return false;
    if (expected) hasher.add(piece->data(), piece->size());
    done += piece->size();
  }
  return !expected || hasher.finish() == expected;
}

// The store may be in memory, and homed trims it only now and then.
bool has_room_for(const std::string& store, u64 bytes) {
  constexpr u64 kEnoughLeft = 4ULL << 30;
  struct statvfs system {};
  return statvfs(store.c_str(), &system) == 0 &&
         system.f_bavail * system.f_frsize > bytes + std::min(system.f_blocks * system.f_frsize / 2, kEnoughLeft);
}

}  // namespace

void note_use(int stored) {
  constexpr time_t kEveryS = 600;
  if (struct stat status{}; fstat(stored, &status) == 0 && time(nullptr) - status.st_mtime > kEveryS)
    futimens(stored, nullptr);
}

bool can_map_from(const std::string& store) {
  struct statvfs system {};
  return statvfs(store.c_str(), &system) == 0 && (system.f_flag & ST_NOEXEC) == 0;
}

Fd open_own_file(const std::string& path, std::optional<u64> size) {
  Fd file = open_named_file(path);
  return file && (!size || static_cast<u64>(lseek(file.get(), 0, SEEK_END)) == size) ? std::move(file) : Fd();
}

Fd open_stored_content(const std::string& store, const struct stat& version) {
  Fd content(open(path_of_content(store, version).c_str(), O_RDONLY | O_CLOEXEC | O_NOFOLLOW));
  if (!content || lseek(content.get(), 0, SEEK_END) != version.st_size)
    return {};  // A power failure may leave it short.
  note_use(content.get());
  return content;
}

Fd store_content(const std::string& store, const struct stat& version, const NextPiece& next_piece,
                 const std::optional<Sha256>& expected) {
  constexpr u64 kMostInMemory = 64 << 20;
  const auto size = static_cast<u64>(version.st_size);
  if (store.empty() || !has_room_for(store, size)) {
    const Fd out = size <= kMostInMemory ? empty_copy(0) : Fd();
    if (!out || !write_pieces(out.get(), size, next_piece, expected)) return {};
    return Fd(open(fmt::format("/proc/self/fd/{}", out.get()).c_str(), O_RDONLY | O_CLOEXEC));
  }
  const std::string path = path_of_content(store, version);
  const std::string temporary = fmt::format("{}.{}", path, gettid());
  mkdir((store + "/contents").c_str(), 0700);
  const Fd out(open(temporary.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600));
  if (!out || !write_pieces(out.get(), size, next_piece, expected) || rename(temporary.c_str(), path.c_str()) != 0)
    unlink(temporary.c_str());
  return open_stored_content(store, version);
}

}  // namespace omig::host
