// SPDX-License-Identifier: Apache-2.0
// An append-only file of checksummed records, in which homed keeps its history (docs/reference/files.md). Writes do
// not wait for the disk, so a crash can damage the file anywhere. A reader loses only the damaged records.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace omig::monitor {

class RecordLog {
 public:
  explicit RecordLog(std::string path) : path_(std::move(path)) {}

  // Returns the intact records of this format's version, oldest first.
  std::vector<std::string> read();
  // A write that fails is logged once, and the history goes on in memory.
  void append(std::string_view record);
  // Replaces the file atomically.
  void rewrite(const std::vector<std::string>& records);
  // Returns true if the file has grown to twice the number of records that its owner keeps.
  bool needs_rewrite(size_t kept) const { return count_ > 2 * kept; }

 private:
  void note_result(bool written);

  std::string path_;
  size_t count_ = 0;  // Records in the file.
  bool failing_ = false;
};

}  // namespace omig::monitor
