// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/content_store.h"

#include <fmt/format.h>
#include <sys/statvfs.h>

namespace omig::host {
namespace {

std::string path_of_content(const std::string& store, const Described& file) {
  const struct stat status = file.stat();
  return fmt::format("{}/contents/{:x}-{:x}-{}-{}-{}.{}-{}.{}", store, file.fs_id, status.st_dev, status.st_ino,
                     status.st_size, status.st_mtim.tv_sec, status.st_mtim.tv_nsec, status.st_ctim.tv_sec,
                     status.st_ctim.tv_nsec);
}

// The store may be in memory, and homed trims it only now and then.
bool has_room(const std::string& store, u64 bytes) {
  struct statvfs system {};
  if (statvfs(store.c_str(), &system) != 0) return false;
  constexpr u64 kEnoughLeft = 4ULL << 30;
  return system.f_bavail * system.f_frsize > bytes + std::min(system.f_blocks * system.f_frsize / 2, kEnoughLeft);
}

}  // namespace

Fd open_stored_content(const std::string& store, const Described& file) {
  constexpr time_t kUseNotedEveryS = 600;
  Fd content(open(path_of_content(store, file).c_str(), O_RDONLY | O_CLOEXEC | O_NOFOLLOW));
  struct stat status {};
  // A power failure may have left it short.
  if (!content || fstat(content.get(), &status) != 0 || status.st_size != file.stat().st_size) return {};
  if (time(nullptr) - status.st_mtime > kUseNotedEveryS) futimens(content.get(), nullptr);
  return content;
}

Fd store_content(const std::string& store, const Described& file,
                 const std::function<std::span<const u8>(u64 offset)>& next_piece) {
  const auto size = static_cast<u64>(file.stat().st_size);
  if (!has_room(store, size)) return {};
  const std::string path = path_of_content(store, file);
  const std::string temporary = fmt::format("{}.{}", path, gettid());
  mkdir((store + "/contents").c_str(), 0700);
  Fd out(open(temporary.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600));
  for (u64 done = 0; out && done < size;) {
    const std::span<const u8> piece = next_piece(done);
    if (piece.empty() || write(out.get(), piece.data(), piece.size()) != std::ssize(piece)) out.reset();
    done += piece.size();
  }
  if (!out || rename(temporary.c_str(), path.c_str()) != 0) unlink(temporary.c_str());
  return out ? open_stored_content(store, file) : Fd();
}

}  // namespace omig::host
