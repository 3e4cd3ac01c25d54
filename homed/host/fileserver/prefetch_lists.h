// SPDX-License-Identifier: Apache-2.0
// What the guests of each executable have asked the file server for, so that a host gets all of it in one message when
// the next one starts there. The lists are kept on disk. One thread uses this class.
#pragma once

#include <map>
#include <set>

#include "homed/host/fileserver/watched_tree.h"

namespace omig::host {

class PrefetchLists {
 public:
  explicit PrefetchLists(std::string cache_dir) : cache_dir_(std::move(cache_dir)) {}

  // Remembers what of an answer is likely to be of use again.
  void note(const std::string& program, const NameItem& question, std::span<const NameItem> answer);
  // Appends the present answers to the program's earlier questions, as far as that is quick.
  void replay(const std::string& program, WatchedTree& tree, NameMessage* answer);
  // Writes the lists that have changed.
  void save();

 private:
  struct List {
    NameMessage questions;  // The oldest comes first.
    std::set<std::pair<NameItem::Kind, std::string>> known;
    bool is_changed = false;
  };

  std::string file_of(const std::string& program) const;
  List& list_of(const std::string& program);
  void add(const std::string& program, NameItem::Kind kind, const std::string& path);

  const std::string cache_dir_;
  std::map<std::string, List> lists_;
};

}  // namespace omig::host
