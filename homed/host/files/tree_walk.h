// SPDX-License-Identifier: Apache-2.0
// Follows one guest through a tree of directories, and tells what lies ahead of it if it goes depth first. The order in
// which it takes a directory's entries is learned from its steps between siblings. The cache is locked for all methods.
#pragma once

#include <functional>

#include "homed/host/files/name_tree.h"

namespace omig::host {

class TreeWalk {
 public:
  // The guest has had this answer from the tree.
  void note_use(const Walk& walk, Need need);
  // Returns the directory that it has entered last, not counting returns to an ancestor.
  NodePtr position() const { return positions_.front().lock(); }
  // Returns true once it has taken several siblings in one order, each with all its subdirectories.
  bool is_orderly() const { return is_orderly_; }
  // Returns true if it is orderly, and has opened files with the same ending as this one.
  bool opens_kind_of(const NameNode& file) const;
  // Returns how many files it has opened in listed directories, or 0 unless it is orderly.
  u32 opens() const { return is_orderly_ ? opens_ : 0; }

  // Shows the nodes below `top` that come next, until `visit` returns false. That must not change the tree. They begin
  // with the entries of `directory`, or of the position if that lies below it. Files are left out unless `with_files`,
  // and links unless the guest follows them.
  void visit_ahead(NodePtr directory, const NodePtr& top, bool with_files,
                   const std::function<bool(const NodePtr&)>& visit) const;

 private:
  using Entries = std::vector<const NodePtr*>;

  void enter(const NodePtr& directory);
  void note_step(const NameNode& from, const NameNode& to, const NameNode& directory);
  void push_entries(const NameNode& directory, const NameNode* behind, bool with_files, Entries* stack) const;

  std::array<NameRef, 4> positions_;  // Threads and `diff -r` are in several places. The latest comes first.
  // So many steps in a row have gone forwards in each order. Steps backwards count as negative.
  std::array<i32, Listing::kOrders.size()> runs_{};
  i32 thorough_steps_ = 0;  // So many in a row have left a directory whose subdirectories were all listed.
  bool is_orderly_ = false, follows_links_ = false;
  u32 opens_ = 0;
  NameRef last_opened_;
  std::map<std::string, u32, std::less<>> endings_;  // It has opened so many files with each.
};

}  // namespace omig::host
