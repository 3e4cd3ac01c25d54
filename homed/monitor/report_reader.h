// SPDX-License-Identifier: Apache-2.0
// Follows the file to which one user's deputies append their hosts' reports (docs/internals/jobs.md).
#pragma once

#include <sys/types.h>

#include <string>

#include "lib/os/fd.h"

namespace omig::monitor {

class ReportReader {
 public:
  ReportReader(const std::string& state_dir, uid_t uid);
  ReportReader(const ReportReader&) = delete;
  ReportReader& operator=(const ReportReader&) = delete;
  ~ReportReader();  // Removes the file.

  // Returns the whole lines that have come since the last call.
  std::string read();

 private:
  struct File {
    Fd fd;
    ino_t inode = 0;
    off_t offset = 0;

    std::string read_lines();
  };
  void open_if_new();

  std::string path_;
  uid_t uid_;
  // A deputy may have opened the file just before it was removed, so the previous one is still read.
  File current_, previous_;
};

}  // namespace omig::monitor
