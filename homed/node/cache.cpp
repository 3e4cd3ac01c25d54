// SPDX-License-Identifier: Apache-2.0
#include "homed/node/cache.h"

#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <vector>

namespace omig {

namespace {

u64 quarter_of_file_system(const std::string& path) {
  struct statvfs fs {};
  const bool known = statvfs(path.c_str(), &fs) == 0 && fs.f_blocks != 0;  // some count none
  return known ? fs.f_blocks * fs.f_frsize / 4 : ~0ull;
}

}  // namespace

void keep_newest(const std::string& directory, size_t most_files, u64 most_bytes) {
  most_bytes = std::min(most_bytes, quarter_of_file_system(directory));
  struct Entry {
    i64 modified_ns;
    u64 bytes;
    std::string path;
  };
  std::vector<Entry> entries;
  std::error_code ignored;
  for (const auto& file : std::filesystem::directory_iterator(directory, ignored)) {
    struct stat st {};
    if (lstat(file.path().c_str(), &st) != 0 || !S_ISREG(st.st_mode)) continue;
    entries.push_back(
        {st.st_mtim.tv_sec * 1'000'000'000 + st.st_mtim.tv_nsec, static_cast<u64>(st.st_size), file.path().string()});
  }
  std::ranges::sort(entries, std::greater(), &Entry::modified_ns);
  u64 bytes = 0;
  for (size_t i = 0; i < entries.size(); ++i) {
    bytes += entries[i].bytes;
    if (i >= most_files || bytes > most_bytes) unlink(entries[i].path.c_str());
  }
}

void keep_short(const std::string& file, u64 most_bytes) {
  // What it takes, not how long it is: who does not append leaves a hole where the file was cut.
  constexpr u64 kBlock = 512;
  struct stat st {};
  if (lstat(file.c_str(), &st) != 0 || !S_ISREG(st.st_mode) || static_cast<u64>(st.st_blocks) * kBlock <= most_bytes)
    return;
  const std::string old = file + ".old";
  std::error_code failed;
  std::filesystem::copy_file(file, old, std::filesystem::copy_options::overwrite_existing, failed);
  if (failed) unlink(old.c_str());  // no room: all the more it must be cut
  std::filesystem::resize_file(file, 0, failed);
}

}  // namespace omig
