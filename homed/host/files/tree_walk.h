// SPDX-License-Identifier: Apache-2.0
// Follows one guest through a tree of directories, and tells what lies ahead of it if it goes depth first. The order in
// which it takes a directory's entries is learned from its steps between siblings. The cache is locked for all methods.
#pragma once

#include <functional>

#include "homed/host/files/name_tree.h"

namespace omig::host {

class TreeWalk {
 public:
  // The guest uses this directory, or one of its entries.
  void enter(const NodePtr& directory);
  // Returns the directory that it has entered last, not counting returns to an ancestor.
  NodePtr position() const { return position_.lock(); }
  // Shows the nodes below `top` that come next, until `visit` returns false. That must not change the tree. They begin
  // with the entries of `directory`, or of the position if that lies below it. Files are left out unless `with_files`.
  void visit_ahead(NodePtr directory, const NodePtr& top, bool with_files,
                   const std::function<bool(const NodePtr&)>& visit) const;

 private:
  enum class Order : u8 { listed, sorted, by_inode };
  using Entries = std::vector<const NodePtr*>;

  static u64 place_of(const NameNode& entry, const NameNode& directory, Order order);
  void note_step(const NameNode& from, const NameNode& to, const NameNode& directory);
  void push_entries(const NameNode& directory, const NameNode* behind, bool with_files, Entries* stack) const;

  NameRef position_;
  // So many steps in a row have gone forwards in each order. Steps backwards count as negative.
  std::array<i32, 3> runs_{};
};

}  // namespace omig::host
