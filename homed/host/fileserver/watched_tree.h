// SPDX-License-Identifier: Apache-2.0
// The names that the file server has told hosts about, and the inotify watches that tell when they change. A watch is
// set before what it guards is read, so no change falls between the two. One thread uses this class.
#pragma once

#include <map>
#include <set>

#include "homed/host/fileserver/inspection.h"

namespace omig::host {

class WatchedTree {
 public:
  // At `most_entries` it starts afresh. 0 stands for a number that leaves most of the user's watches to others.
  explicit WatchedTree(size_t most_entries = 0);

  // Returns false if the user may have no more inotify instances.
  bool is_usable() const { return inotify_ && mounts_; }
  enum class Reach : u8 { all, known_servers };  // The latter are those that a guest has asked for.
  // Describes the components of `path` from number `known` on, up to the first that is no directory.
  void look_up(std::string_view path, u32 known, NameMessage* answer, Reach reach = Reach::all);
  // Follows links and "..". Returns true if the answer now ends with what the path leads to. Directories before the
  // first link are described only if the tree lacks them.
  bool resolve(std::string path, NameMessage* answer, Reach reach = Reach::all);
  // Returns false if the answer has not gained a listing.
  bool list(const std::string& directory, NameMessage* answer);
  // Lists a directory, and describes its entries unless it has more than `most`.
  void survey(const std::string& directory, size_t most, NameMessage* answer);
  // Takes the data of a `confirm` question. If the file system is slow, only the first paths are confirmed.
  void confirm(std::string_view paths, NameMessage* answer);
  // Returns "N/PATH" for a file of node N in MFS, and otherwise an empty text.
  std::string path_in_mfs(const std::string& path) const;
  size_t size() const { return entries_.size(); }
  bool has_shared_names() const { return has_shared_names_; }
  // Returns nothing unless the path is of a regular file that is watched and stable.
  std::optional<NameAttributes> stable_file(const std::string& path) const;
  // A host gets so many bytes of this file, which makes it worth comparing for longer.
  void note_fetch(const std::string& path, u64 bytes);
  // Nothing reports that a file has come of age, so this has hosts ask again for those that are not stable. It also
  // compares the next local names, because a few changes raise no event, such as `zfs rollback`.
  void sweep();
  // Returns what has changed since the last call.
  NameMessage take_changes();
  // Leaves the work that follows from them to take_changes(). Returns how many tell of an open of a watched file.
  u64 read_events();
  // Drops the directories of the files that have been opened since the last take_changes().
  void drop_opened_directories();

  int inotify_fd() const { return inotify_.get(); }
  int mounts_fd() const { return mounts_.get(); }  // It reports POLLPRI, which poll() also clears.
  void note_mounts_changed() { must_reset_ = true; }

 private:
  struct Entry {
    int watch = -1;
    FileSystem system = FileSystem::opaque;
    NameAttributes attributes;
    bool is_touched = false;        // All hosts have been told that its attributes and listing do not hold.
    bool was_touched = false;       // That has happened since it was first described.
    bool is_behind_server = false;  // Looking at it may cost a request, or hang.
    u32 reports_left = 0;           // So many more changes are each reported, all but the last with their name.
    NameItem::Kind kind = NameItem::Kind::opaque;
    // These are only for shared file systems.
    std::string target;
    std::optional<size_t> listing_hash;

    bool is_directory() const { return S_ISDIR(attributes.status.stx_mode); }
    bool is_unwatched_directory() const { return is_directory() && watch < 0; }  // No event names what has changed.
    bool is_file() const { return S_ISREG(attributes.status.stx_mode); }
  };
  using Entries = std::map<std::string, Entry, std::less<>>;
  using StableName = std::pair<int, std::string>;  // This is a watch and one of its paths.

  NameItem describe(const std::string& path);
  NameItem describe_again(const std::string& path);
  void look_for_unreported_change(const std::string& path);
  bool is_mount_of_server(const std::string& path) const;
  bool is_beyond(Reach reach, const std::string& path) const;
  FileSystem system_of(const std::string& path) const;
  bool is_of_other_system(const NameItem& item, FileSystem expected) const;
  void offer_listing(const std::string& directory, NameMessage* answer);
  Entries::iterator erase(Entries::iterator entry);
  void drop(const std::string& path);
  void touch(const std::string& directory, std::string_view changed_name = {});
  bool is_stable(const std::string& path) const;
  void take_event(int watch, u32 mask, std::string_view name);
  std::vector<StableName> take_stable_names(std::set<int>* watches) const;
  void look_for_writers(std::span<const StableName> names);
  void compare(const std::string& path);
  void compare_polled();
  void reset();

  Fd inotify_;
  const Fd mounts_;
  const size_t most_entries_;
  bool must_reset_ = false;
  bool has_shared_names_ = false;
  std::map<std::string, FileSystem> mount_points_;
  std::map<u64, FileSystem> devices_;
  XattrProbe xattrs_;
  Entries entries_;
  std::map<int, std::set<std::string>> paths_;  // A watch is of an inode, which may have several names.
  std::set<int> opened_;                        // These watches' files may have a writer now.
  std::set<int> used_;                          // These may have other flags or another access time.
  std::map<std::string, u64> polled_;           // Each is compared so many more times, and then dropped.
  std::string swept_;                           // The next sweep goes on behind this path.
  NameMessage changes_;
};

}  // namespace omig::host
