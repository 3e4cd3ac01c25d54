// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/content_store.h"

#include <fmt/format.h>
#include <sys/statvfs.h>

#include "homed/host/store/files.h"
#include "homed/host/store/sha256.h"
#include "lib/os/file.h"

namespace omig::host {
namespace {

std::string name_of_content(const Described& file) {
  const struct stat status = file.stat();
  return fmt::format("{:x}-{}-{}-{}.{}-{}.{}", status.st_dev, status.st_ino, status.st_size, status.st_mtim.tv_sec,
                     status.st_mtim.tv_nsec, status.st_ctim.tv_sec, status.st_ctim.tv_nsec);
}

std::string path_in_index(const std::string& store, const Sha256& hash) {
  return store + "/by-hash/" + hex_encode(hash.data(), hash.size());
}

std::optional<Sha256> write_pieces(int out, u64 size, const std::function<std::span<const u8>(u64)>& next_piece) {
  Sha256Hasher hasher;
  for (u64 done = 0; done < size;) {
    const std::span<const u8> piece = next_piece(done);
    if (piece.empty() || write(out, piece.data(), piece.size()) != std::ssize(piece)) return std::nullopt;
    hasher.add(piece.data(), piece.size());
    done += piece.size();
  }
  return hasher.finish();
}

Fd store_if_same(const std::string& store, const std::string& source_path, const NameContent& content) {
  constexpr u64 kAtOnce = 256 << 10;
  const Fd source = open_named_file(source_path);
  const off_t size = content.opened.stat().st_size;
  if (struct stat status{}; fstat(source.get(), &status) != 0 || status.st_size != size) return {};
  std::vector<u8> piece(std::min<u64>(size, kAtOnce));
  const auto next_piece = [&](u64 at) {
    const ssize_t got = pread(source.get(), piece.data(), piece.size(), static_cast<off_t>(at));
    return std::span<const u8>(piece).first(std::max<ssize_t>(got, 0));
  };
  return store_content(store, content.opened, next_piece, &content.hash);
}

}  // namespace

void note_use(int stored) {
  constexpr time_t kEveryS = 600;
  if (struct stat status{}; fstat(stored, &status) == 0 && time(nullptr) - status.st_mtime > kEveryS)
    futimens(stored, nullptr);
}

// The store may be in memory, and homed trims it only now and then.
bool has_room_for(const std::string& store, u64 bytes) {
  struct statvfs system {};
  if (statvfs(store.c_str(), &system) != 0) return false;
  constexpr u64 kEnoughLeft = 4ULL << 30;
  return system.f_bavail * system.f_frsize > bytes + std::min(system.f_blocks * system.f_frsize / 2, kEnoughLeft);
}

Fd open_stored_content(const std::string& store, const Described& file) {
  Fd content(open((store + "/contents/" + name_of_content(file)).c_str(), O_RDONLY | O_CLOEXEC | O_NOFOLLOW));
  struct stat status {};
  // A power failure may have left it short.
  if (!content || fstat(content.get(), &status) != 0 || status.st_size != file.stat().st_size) return {};
  note_use(content.get());
  return content;
}

Fd store_content(const std::string& store, const Described& file,
                 const std::function<std::span<const u8>(u64 offset)>& next_piece, const Sha256* expected) {
  const auto size = static_cast<u64>(file.stat().st_size);
  if (!has_room_for(store, size)) return {};
  const std::string name = name_of_content(file);
  const std::string path = store + "/contents/" + name;
  const std::string temporary = fmt::format("{}.{}", path, gettid());
  mkdir((store + "/contents").c_str(), 0700);
  const Fd out(open(temporary.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600));
  const std::optional<Sha256> hash = out ? write_pieces(out.get(), size, next_piece) : std::nullopt;
  if (!hash || (expected != nullptr && *hash != *expected) || rename(temporary.c_str(), path.c_str()) != 0) {
    unlink(temporary.c_str());
    return {};
  }
  if (size > NameContent::kMostSentAlong) {
    mkdir((store + "/by-hash").c_str(), 0700);
    write_file_in_place(path_in_index(store, *hash), name);
  }
  return open_stored_content(store, file);
}

Fd store_from_this_node(const std::string& store, const std::string& path, const NameContent& content) {
  constexpr size_t kLongestName = 200;
  if (Fd stored = store_if_same(store, path, content)) return stored;
  const std::string brought = store + "/files/" + hex_encode(content.hash.data(), content.hash.size());
  if (Fd stored = store_if_same(store, brought, content)) return stored;
  const std::string other = read_file(path_in_index(store, content.hash), kLongestName);
  return other.empty() ? Fd() : store_if_same(store, store + "/contents/" + other, content);
}

}  // namespace omig::host
