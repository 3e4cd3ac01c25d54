// SPDX-License-Identifier: Apache-2.0
// The inodes that the kernel knows of omigfs, with their paths. An inode stands for whatever has its name, except while
// it is open: then it keeps its file, and a replacement gets another. Any thread may use this class.
#pragma once

#include <sys/stat.h>

#include <chrono>
#include <map>
#include <memory>
#include <mutex>
#include <shared_mutex>
#include <unordered_map>

#include "lib/base/types.h"
#include "tools/omigfs/caller.h"

namespace omig::tree {

struct OpenFile;

// Keeps paths true while they are in use. A waiting rename holds up new users, which could otherwise starve it. It does
// so only for a moment, because one user may be waiting for a server that hangs.
class RenameLock {
 public:
  using Shared = std::shared_lock<std::shared_timed_mutex>;
  using Exclusive = std::unique_lock<std::shared_timed_mutex>;

  // The result does not have the lock if the time has run out.
  template <typename Lock>
  Lock try_for(std::chrono::milliseconds patience) {
    std::unique_lock turn(turn_);
    if constexpr (std::is_same_v<Lock, Shared>) turn.unlock();
    return Lock(paths_, patience);
  }

 private:
  std::mutex turn_;
  std::shared_timed_mutex paths_;
};

class InodeTable {
 public:
  static constexpr u64 kRoot = 1;
  struct Entry {
    u64 directory = 0;
    std::string name;
    auto operator<=>(const Entry&) const = default;
  };

  InodeTable();

  // Returns the inode of the file that was found there, and counts one lookup.
  u64 enter(const Entry& entry, const struct stat& found);
  void forget(u64 id, u64 lookups);
  void remove(const Entry& entry);
  void rename(const Entry& from, const Entry& to, bool exchanges);

  // Returns an empty one if the inode or a directory above it has been removed.
  std::string path_of(u64 id) const;
  // All files of a node have the same one, so that a silent node holds up no other.
  std::shared_ptr<RenameLock> rename_lock(u64 id) const;
  // Takes what was found under the inode's path. Returns false if the inode cannot stand for that.
  bool bind(u64 id, const struct stat& found);
  // Does the same for an open of that path, and records the open.
  bool add_open(u64 id, const struct stat& found, const Caller& opener, const std::shared_ptr<OpenFile>& file);
  // Returns its latest open file, if any. With an `opener`, only one that has those rights counts.
  std::shared_ptr<OpenFile> open_file(u64 id, const Caller* opener = nullptr) const;
  bool is_open(u64 id) const;
  bool stands_for(u64 id, const struct stat& found) const;
  bool is_directory(const Entry& entry) const;

 private:
  struct Inode {
    struct Open {
      Caller opener;
      std::weak_ptr<OpenFile> file;
    };
    bool is_open() const;
    bool bind(const struct stat& found);

    Entry entry;  // Its directory is 0 if it has been removed.
    mode_t type = S_IFDIR;
    ino_t number = 0;
    u64 lookups = 0;
    size_t depth = 0;
    std::shared_ptr<RenameLock> rename_lock;
    std::vector<Open> opens;
  };

  u64 take_name(const Entry& entry);
  void give_name(u64 id, const Entry& entry);

  mutable std::mutex mutex_;  // Protects the following fields.
  std::unordered_map<u64, Inode> inodes_;
  std::map<Entry, u64> named_;
  u64 last_id_ = kRoot;
};

}  // namespace omig::tree
