// SPDX-License-Identifier: Apache-2.0
// The files that a guest maps shared for reading, and of which it has a copy. The guest goes home when one of them
// changes (copy_checks.h). Any thread may use this class.
#pragma once

#include <atomic>
#include <chrono>
#include <map>
#include <mutex>
#include <optional>
#include <set>
#include <string>

#include "homed/host/files/name_tree.h"
#include "homed/host/store/files.h"

namespace omig::host {

// There are two ways to know that the file has not changed, and either will do.
struct SharedCopy {
  // Installed files are those of packages (is_installed_file). All others are data.
  enum class Kind { data, installed };

  // These return the record of a copy that is being made. `now_s` is home's time of day.
  static SharedCopy of_settled(const std::string& path, i64 now_s);
  static SharedCopy of_stable(const Walk& walk, i64 now_s);

  // Returns true if the file's ctime is too recent to show the next change, so that only the tree can.
  bool is_recent() const { return !unchanged_since_s; }
  // Takes note that the tree has the copy's version of the file, as a stable one.
  void confirm(const Walk& walk, i64 now_s);
  // Returns true if this, which home has under the path, is the file that was copied, and has not changed.
  bool matches(const struct stat& status);

  std::string path;
  Kind kind = Kind::data;
  std::optional<NameRef> name;  // The tree drops this node when the file gets a writer.
  bool may_get_name = true;     // The tree has not been found unable to watch the file.
  bool is_replica = false;      // The mapping is remote, and a change ends only its replicas.
  bool has_lost_pages = false;  // It is paged, and its next fault sends the guest home.
  std::optional<i64> unchanged_since_s;
  u64 inode = 0;  // It may be 0 before the first check.
};

class SharedCopies {
 public:
  using Clock = std::chrono::steady_clock;
  using List = std::map<FileId, SharedCopy>;  // The key is the id of this node's copy.
  // This counts the occasions on which the guest may have learned of a change.
  struct Knowledge {
    u64 news = 0, names = 0;
    bool operator==(const Knowledge&) const = default;
  };

  // `ids` are those of this node's copies of the image's files.
  void adopt(const image::Image& image, std::span<const std::optional<FileId>> ids, i64 now_s);
  void inherit(const SharedCopies& parent);
  void add(FileId id, const SharedCopy& copy);
  void remove(FileId id);
  // Keeps what a check has found out.
  void update(const List& copies);
  // Forgets the copies that are not among those which `find_mapped` returns, unless they are added meanwhile.
  void forget_unmapped(const std::function<std::optional<std::set<FileId>>()>& find_mapped);

  bool has_data() const { return has_data_; }
  List list(SharedCopy::Kind kind) const;
  std::optional<SharedCopy> find(FileId id) const;

  // All copies of data were current when the guest knew this much.
  void note_checked(Knowledge knowledge);
  bool is_checked(Knowledge knowledge) const;
  Clock::time_point checked_at() const;

  // Only the tracer uses these.
  struct {
    Clock::time_point at = Clock::now();
    u64 cpu_ns = 0;
    bool is_running = false;
  } periodic_check;

 private:
  void note_removal();

  struct Entry {
    SharedCopy copy;
    u64 added = 0;  // This was the count of additions when it was last mapped.
  };

  std::atomic<bool> has_data_ = false;
  mutable std::mutex mutex_;  // Protects the following fields.
  std::map<FileId, Entry> entries_;
  u64 additions_ = 0;
  std::optional<Knowledge> checked_;
  Clock::time_point checked_at_;
};

}  // namespace omig::host
