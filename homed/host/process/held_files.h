// SPDX-License-Identifier: Apache-2.0
// Home holds the files that a guest maps: as pins, or by the mappings that the process had when it left. munmap is not
// trapped, so this class finds out from the guest's list of mappings which files home can let go of. Any thread may use
// it.
#pragma once

#include <atomic>
#include <chrono>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <vector>

#include "homed/host/net/deputy.h"
#include "homed/host/store/files.h"

namespace omig::host {

class Guest;

class HeldFiles {
 public:
  explicit HeldFiles(Guest& guest) : guest_(guest) {}

  bool has_had_image() const { return has_had_image_; }

  // One of these two is called before any other thread knows the guest, and after its home_memory is known.
  void adopt();
  void inherit(const HeldFiles& parent);

  // The guest is about to map this copy, and may not have done so for as long as the copy lives.
  void note_mapping(FileId id, std::weak_ptr<const Fd> copy);
  // The guest maps every file that home holds, so there is nothing to look for until its mappings change.
  void note_all_in_use() { stamp_ = read_stamp(); }
  // Others can tell at once if a file is held that is locked or open for writing.
  void note_urgent() { is_urgent_ = true; }
  bool is_urgent() const { return is_urgent_; }
  // Home is getting a checkpoint, after which its mappings are no longer those that this class knows.
  void note_image() { has_had_image_ = true; }
  // Returns false if release() would find nothing to do. It is much cheaper.
  bool may_have_unmapped() const;

  // Returns the ids of this node's files that the guest maps or is about to map, or nothing if it has ended.
  std::optional<std::set<FileId>> mapped_files();

  // Has home unmap what the guest has unmapped, and waits for that.
  void release(Deputy& home);
  // The same over the signal link, without waiting.
  void release_in_background();

  // Enters in the frozen guest's home_memory which of those mappings home has given up.
  void update_home_layout();

  // Counts a mapping that has cost so many bytes from home. Returns true if the guest has fetched more for short-lived
  // mappings than its return home would carry.
  bool count_fetch(u64 bytes, std::chrono::nanoseconds took);

 private:
  struct Held {
    u64 address = 0;
    u64 bytes = 0;
    i32 file = -1;
  };
  // A run of mappings in which the guest has spent most of its time waiting for them.
  struct Burst {
    std::chrono::steady_clock::time_point since;
    std::chrono::nanoseconds waited{};
    u64 mappings = 0;
    u64 bytes = 0;
    u64 lines_before = 0;     // The list of mappings had so many lines,
    u64 mappings_before = 0;  // after so many of the burst.
  };

  u64 read_stamp() const;
  std::vector<bool> files_in_use(bool* is_final);
  void release_by(const std::function<bool(const Held&)>& unmap);

  Guest& guest_;
  std::atomic<bool> is_urgent_ = false;
  std::atomic<bool> has_had_image_ = false;
  std::atomic<bool> has_file_as_data_ = true;
  std::atomic<u64> stamp_ = 0;  // The sizes of the guest's memory at the last look are in this; 0 asks for a look.

  mutable std::mutex mutex_;  // Protects the following fields.
  std::vector<Held> original_, released_;
  std::vector<Held> unconfirmed_;  // These were unmapped over the signal link, which a thread's call can overtake.
  std::multimap<FileId, std::weak_ptr<const Fd>> coming_;
  Burst burst_;
};

}  // namespace omig::host
