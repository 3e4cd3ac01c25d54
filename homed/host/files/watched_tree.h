// SPDX-License-Identifier: Apache-2.0
// The names that the file server has told hosts about, and the inotify watches that tell when they change. A watch is
// set before what it guards is read, so no change falls between the two. One thread uses this class.
#pragma once

#include <map>
#include <set>

#include "homed/host/files/name_protocol.h"

namespace omig::host {

class WatchedTree {
 public:
  // At `most_entries` it starts afresh. 0 stands for a number that leaves most of the user's watches to others.
  explicit WatchedTree(size_t most_entries = 0);

  // Returns false if the user may have no more inotify instances.
  bool is_usable() const { return inotify_ && mounts_; }
  // Describes the components of `path` from number `known` on, up to the first that is no directory.
  void look_up(std::string_view path, u32 known, NameMessage* answer);
  void list(const std::string& directory, NameMessage* answer);
  void survey(const std::string& directory, NameMessage* answer);
  // A host is about to get the content of this file. Returns false if it is no regular file that is watched.
  bool note_fetched(const std::string& file);
  // A store through a mapping raises no event. This finds the fetched files of a directory whose ctime it has changed,
  // and leaves them to take_changes(). Returns false if the directory has too many.
  bool confirm(const std::string& directory);
  // Returns what has changed since the last call.
  NameMessage take_changes();

  int inotify_fd() const { return inotify_.get(); }
  int mounts_fd() const { return mounts_.get(); }  // It reports POLLPRI, which poll() also clears.
  void note_mounts_changed() { must_reset_ = true; }

 private:
  struct Entry {
    int watch = -1;
    bool is_directory = false;
    bool is_touched = false;                   // All hosts have been told that its attributes and listing do not hold.
    std::optional<std::pair<i64, i64>> ctime;  // A regular file had it when the first host was told of it.
    bool is_fetched = false;
  };
  using Entries = std::map<std::string, Entry, std::less<>>;

  NameItem describe(const std::string& path);
  bool is_opaque_mount(const std::string& path) const;
  void offer_listing(const std::string& directory, NameMessage* answer);
  void set_entry(const std::string& path, Entry entry);
  Entries::iterator erase(Entries::iterator entry);
  void drop(const std::string& path, NameMessage* changes);
  void take_event(int watch, u32 mask, std::string_view name, NameMessage* changes);
  void reset();

  Fd inotify_;
  const Fd mounts_;
  const size_t most_entries_;
  bool must_reset_ = false;
  std::map<std::string, bool> mount_points_;  // Each says whether all changes below it raise events.
  Entries entries_;
  NameMessage found_changes_;                   // confirm() has found these.
  std::map<int, std::set<std::string>> paths_;  // A watch is of an inode, which may have several names.
};

}  // namespace omig::host
