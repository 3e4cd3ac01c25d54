// SPDX-License-Identifier: Apache-2.0
// Asks the file server for what one guest is likely to need next, without waiting for it. A miss that is in its
// program's access list, or that its scans expect, brings what follows it there. Any other brings its neighbours. Both
// amounts grow with use, so a guest waits only a few times however much it reads. Any thread may use this class.
#pragma once

#include "homed/host/files/name_cache.h"
#include "homed/host/files/scans.h"
#include "homed/host/files/tree_walk.h"

namespace omig::host {

// Returns the question for a file's start, or for its hash if this node may have it. Call it without the lock.
NameItem first_fetch(const std::string& path, bool may_be_here, std::optional<u64> size = {});

// The cache is locked for all methods. Those that are given the lock release it while they look at this node's files.
class Prefetcher {
 public:
  using Lock = NameCache::Lock;

  Prefetcher(NameCache* cache, HomeTid pid, std::string store) : cache_(cache), pid_(pid), store_(std::move(store)) {}
  Prefetcher(const Prefetcher&) = delete;
  Prefetcher& operator=(const Prefetcher&) = delete;
  ~Prefetcher();

  // Takes the server's items for a guest that joins.
  void on_join(Lock& lock, const NameMessage& items);
  // Returns the files that the last join has hinted at.
  const std::vector<NameRef>& hints() const { return hints_; }
  void inherit(const Prefetcher& parent) { program_ = parent.program_; }
  // The guest has had this answer from the tree.
  void note_use(const Walk& walk, Need need);
  // A walk through a tree that has once missed is kept ahead of, without waiting for its next miss.
  bool is_renewal_due() const { return uses_until_renewal_ == 1; }
  void renew(Lock& lock);
  void note_first_read(NameNode& file) { scans_.note_first_read(file); }
  void note_read_to_end(const NodePtr& file);
  // Returns how much of a regular file's start an open or a prefetch brings. This method needs no lock.
  u64 bytes_at_once(const NameNode& file) const;

  // Returns the open request that will bring what a lookup has missed, or 0.
  u64 request_for(const Walk& miss);
  // Returns true if the start of the file that a lookup has missed should come with its name.
  bool expects_open(const Walk& miss, Need need);
  // Sends the questions of a miss, and others behind them. Returns the request of the former. `news` is the guest's
  // latest.
  u64 ask_with(Lock& lock, const Walk& miss, NameMessage questions, u64 news);
  // The guest has just asked for the start or the hash of this file.
  void on_missing_file(Lock& lock, const NameNode& file);
  // The guest may just have created a file. This method locks the cache itself.
  void on_creation();

 private:
  struct Position {
    AccessList* list = nullptr;
    u64 at = 0;
  };
  // These are the misses in directories that had been surveyed.
  struct Misses {
    NameRef directory;  // The last one was here.
    u32 directories = 0;
    u64 news = 0;
    u32 without_news = 0;
  };

  void note(NameItem::Kind kind, const NameNode& node);
  void report();
  std::optional<Position> find(NameItem::Kind kind, const std::string& path);
  std::optional<Position> position_of(const Walk& miss);
  void follow_list(Lock& lock, Position from);
  void note_miss_after_survey(const NodePtr& directory, u64 news);
  bool needs_survey(const NameNode& node, bool has_missed) const;
  void survey(NameNode& directory);
  // If the directory is in a tree that is being walked, this asks for what comes next there.
  void fetch_ahead(Lock& lock, const NodePtr& directory);
  void look_up_targets(std::span<const NodePtr> links);
  void survey_near(Lock& lock, const Walk& miss, u64 news);
  size_t fetch(Lock& lock, const std::vector<NodePtr>& files);

  static constexpr u64 kLeastWindow = 256;
  static constexpr u64 kMostFetchBytes = 12 << 20;

  NameCache* const cache_;
  const HomeTid pid_;
  const std::string store_;
  std::shared_ptr<NameCache::Program> program_;
  std::vector<NameRef> hints_;
  NameRef output_directory_;                   // The guest has missed its status because an entry had changed.
  bool has_checked_output_directory_ = false;  // It has asked for that status since it last created a file.
  Scans scans_;
  TreeWalk walk_;
  size_t uses_until_renewal_ = 0;       // It stops at 1, and is 0 unless a walk is being kept ahead of.
  bool reads_large_files_ = false;      // It has missed one in a walk.
  u64 window_ = kLeastWindow;           // The next miss in the list looks at so many entries.
  i64 budget_bytes_ = kMostFetchBytes;  // It may prefetch so much more.
  std::atomic<u32> whole_reads_ = 0;    // It has read so many new files of more than one request to their ends.
  NameRef last_read_to_end_;
  std::string last_missed_name_;  // This is of a lookup that needed no bytes.
  u32 opens_expected_ = 0;        // So many more of those are taken to be followed by an open.
  Misses misses_;
  u64 renews_before_ = 0;  // A survey from before this tick is repeated if its directory has changed.
};

}  // namespace omig::host
