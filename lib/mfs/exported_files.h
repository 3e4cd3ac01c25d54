// SPDX-License-Identifier: Apache-2.0
// Executes a client's calls with this process' rights. It follows no symbolic link and enters no other mount below an
// exported directory. The directories above those show only the way to them.
#pragma once

#include <map>
#include <set>
#include <vector>

#include "lib/mfs/protocol.h"
#include "lib/os/fd.h"

namespace omig::mfs {

class ExportedFiles {
 public:
  // `directories` are separated by colons. With `only_versions` it serves only open_version, read and close.
  ExportedFiles(std::string_view directories, bool only_versions);

  Reply execute(const Call& call);
  // Returns the descriptor behind a handle, or -1 if there is none or its file has another version by now.
  int current_file(u32 handle) const;
  bool has_open_files() const { return !files_.empty(); }

 private:
  struct File {
    Fd fd;
    std::string version;  // Only open_version sets it.
  };

  Fd open_inside(const std::string& path, u64 flags, u64 mode = 0) const;
  std::set<std::string> names_towards_exports(const std::string& path) const;
  Reply open_file(const Call& call);
  Reply keep(File file);
  Reply use_handle(const Call& call);
  Reply change_entry(const Call& call) const;

  std::vector<std::string> directories_;  // Each ends with a slash, and comes before those above it.
  const bool only_versions_;
  std::map<u32, File> files_;
};

}  // namespace omig::mfs
