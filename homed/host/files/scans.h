// SPDX-License-Identifier: Apache-2.0
// Finds the order in which one guest goes through files that no access list has: that of its arguments, of a large
// directory, or of a tree whose names it knows without listing it. The cache is locked for all methods.
#pragma once

#include <deque>

#include "homed/host/files/name_tree.h"
#include "homed/host/fileserver/access_list.h"

namespace omig::host {

class Scans {
 public:
  // These are the files that the guest is expected to read, in their order.
  AccessList& expected() { return expected_; }

  void add_arguments(const std::string& cwd, std::string_view command_line);
  // The guest has missed this path at or below that directory. Returns true if its listing is to be asked for.
  bool note_miss(const NodePtr& directory, const std::string& path);
  // Call this after each answer, because a directory that is changing soon loses its listing again.
  void keep_listing();
  // No guest has read this file before.
  void note_first_read(NameNode& file);
  // It has looked up a file in this directory that no guest has used before.
  void note_first_use(const NodePtr& directory);

 private:
  static constexpr size_t kMostDirectories = 64;
  struct Pass {
    Listing::Order order = Listing::Order::sorted;
    std::vector<std::string_view> names;
    size_t reached = 0;  // The scan has come so far in them,
    size_t passed = 0;   // and has passed so many without a jump.
  };
  struct Directory {
    u64 misses = 0;
    std::shared_ptr<const Listing> listing;
    std::vector<Pass> passes;  // There is one for each order.
  };
  // Most files of such a directory have been used.
  struct Covered {
    std::string path;
    u64 entered = 0;  // This was entered_ by then.
  };

  void expect_more(Directory& scan, const std::string& path);
  void note_visit(const NodePtr& directory) const;
  void note_covered(const NameNode& directory);

  AccessList expected_;
  std::map<std::string, Directory> directories_;
  NameRef awaits_listing_;
  std::string last_miss_;  // The name of a large file, its open and its first read may all miss.
  u64 entered_ = 0;        // The guest has been the first to use a file in so many directories.
  std::deque<Covered> covered_;
  NameRef last_parent_;  // The last directory that it has covered lies in this one.
  std::string walked_;   // It counts as listing what it visits from here down, unless this is empty.
};

}  // namespace omig::host
