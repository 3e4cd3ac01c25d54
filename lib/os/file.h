// SPDX-License-Identifier: Apache-2.0
// Whole files: reading, writing and atomic replacement. After a failure, errno gives the cause.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

namespace omig {

inline constexpr size_t kDefaultReadLimit = 16 << 20;

// Reads from the descriptor's position to its end, but no more than `max_bytes`.
std::optional<std::string> read_to_end(int fd, size_t max_bytes = kDefaultReadLimit);
// Returns the first `max_bytes` of the file, or nothing if it cannot be opened or read.
std::optional<std::string> read_text_file(const std::string& path, size_t max_bytes = kDefaultReadLimit);
// The same for callers that treat an unreadable file like an empty one, as most readers of /proc do.
std::string read_file(const std::string& path, size_t max_bytes = kDefaultReadLimit);

// Creates or truncates the file and writes it in place. This suits the control files of /proc and /sys, and paths
// that a user names, which may be devices or links. State that must survive a failure needs replace_file().
bool write_file_in_place(const std::string& path, std::string_view text);

// The next contents of a file, held in PATH.new until commit() renames them into place. Staging does everything
// that needs disk space, so a change to several files can fail before any of them is touched. The file gets mode 0600.
// Only one writer may stage a given path at a time.
class StagedFile {
 public:
  enum class Durability {
    synced,    // The contents and the rename are flushed to the disk.
    unsynced,  // The file survives a crash of the writer, but perhaps not a power failure.
  };

  static std::optional<StagedFile> write(std::string path, std::string_view text,
                                         Durability durability = Durability::synced);
  static std::string staging_path(const std::string& path) { return path + ".new"; }

  StagedFile(StagedFile&& other) noexcept;
  StagedFile& operator=(StagedFile&& other) noexcept;
  StagedFile(const StagedFile&) = delete;
  StagedFile& operator=(const StagedFile&) = delete;
  ~StagedFile();  // Removes the staged file unless it was committed or released.

  bool commit();
  // Leaves PATH.new on the disk for a caller that renames it later.
  void release() { path_.clear(); }

 private:
  StagedFile(std::string path, Durability durability);

  std::string path_;  // Empty once there is nothing to remove.
  Durability durability_;
};

// Stages and commits. A full disk or a power failure loses the new text, never the old one.
bool replace_file(const std::string& path, std::string_view text);
// The same without waiting for the disk, for files that nobody needs after a power failure.
bool replace_file_for_now(const std::string& path, std::string_view text);

// Flushes a directory's entries, so that files created or renamed in it survive a power failure.
bool sync_directory(const std::string& path);

// Resolves symbolic links. A path that leads nowhere is returned unchanged.
std::string canonical_path(const std::string& path);

}  // namespace omig
