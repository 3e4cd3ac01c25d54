// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/lab/private_tmp.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/mount.h>
#include <sys/stat.h>

#include <cerrno>
#include <cstring>
#include <map>
#include <vector>

#include "lib/base/paths.h"
#include "lib/os/fd.h"

namespace omig::lab {

namespace {

namespace fs = std::filesystem;

constexpr const char* kTmp = "/tmp";

std::unexpected<Error> cannot(const char* action, const fs::path& path) {
  return failure(fmt::format("cannot {} {}: {}", action, path.string(), std::strerror(errno)));
}

std::vector<fs::path> needed_paths(const fs::path& lab_dir) {
  std::vector<fs::path> paths = {lab_dir, fs::path(own_directory()) / "omctl"};
  for (const char* name : {"homed", "omig-host", "omig-stub", "omig-engine", "libomig.so"}) {
    const fs::path binary = find_binary(name);
    if (binary.empty()) continue;
    std::error_code ignored;
    // A symbolic link and its target may lie in different entries.
    paths.push_back(fs::absolute(binary, ignored).lexically_normal());
    paths.push_back(fs::canonical(binary, ignored));
  }
  return paths;
}

// Opens the entries of /tmp that contain the paths, so that they can still be reached when /tmp is covered.
std::map<fs::path, Fd> open_entries(const std::vector<fs::path>& paths) {
  std::error_code ignored;
  const fs::path tmp = fs::canonical(kTmp, ignored);
  std::map<fs::path, Fd> entries;
  for (const fs::path& path : paths) {
    const fs::path relative = path.lexically_relative(tmp);
    if (relative.empty() || *relative.begin() == "..") continue;
    const fs::path entry = tmp / *relative.begin();
    if (Fd opened{open(entry.c_str(), O_PATH | O_CLOEXEC)}) entries[entry] = std::move(opened);
  }
  return entries;
}

Expected<> bind_entry(const Fd& source, const fs::path& place) {
  const std::string source_path = fmt::format("/proc/self/fd/{}", source.get());
  std::error_code ignored;
  const int made =
      fs::is_directory(source_path, ignored) ? mkdir(place.c_str(), 0755) : mknod(place.c_str(), S_IFREG | 0644, 0);
  if (made != 0) return cannot("make the mount point", place);
  if (mount(source_path.c_str(), place.c_str(), nullptr, MS_BIND | MS_REC, nullptr) != 0) return cannot("share", place);
  return {};
}

}  // namespace

Expected<> mount_private_tmp(const fs::path& own_tmp, const fs::path& lab_dir) {
  std::error_code ignored;
  if (fs::equivalent(lab_dir, kTmp, ignored)) return failure("--private-tmp needs another --dir than /tmp itself");
  const std::map<fs::path, Fd> shared = open_entries(needed_paths(lab_dir));
  if (mount(own_tmp.c_str(), kTmp, nullptr, MS_BIND, nullptr) != 0) return cannot("mount a private", kTmp);
  for (const auto& [place, source] : shared)
    if (auto bound = bind_entry(source, place); !bound) return bound;
  return {};
}

void unmount_private_tmp(const fs::path& own_tmp) {
  std::error_code ignored;
  if (fs::equivalent(own_tmp, kTmp, ignored)) umount2(kTmp, MNT_DETACH);
}

}  // namespace omig::lab
