// SPDX-License-Identifier: Apache-2.0
// What the guests of each executable have asked the file server for, so that a host gets all of it in one message when
// the next one starts there. The lists are kept on disk. One thread uses this class.
#pragma once

#include <map>
#include <set>
#include <unordered_set>

#include "homed/host/fileserver/watched_tree.h"

namespace omig::host {

class PrefetchLists {
 public:
  // What one host has had. A collision of hashes costs it only a round trip.
  struct Reader {
    std::map<std::string, u64> versions;  // It has had all of these programs' lists at these versions.
    std::unordered_set<size_t> questions;

    // Returns false if it has had that answer before.
    bool take(NameItem::Kind kind, const std::string& path);
  };

  explicit PrefetchLists(std::string cache_dir) : cache_dir_(std::move(cache_dir)) {}

  // Remembers what of an answer is likely to be of use again.
  void note(Reader& host, const std::string& program, const NameItem& question, std::span<const NameItem> answer);
  // Appends the present answers to the program's earlier questions that are new to the host, within the limit.
  void replay(Reader& host, const std::string& program, milliseconds limit, WatchedTree& tree, NameMessage* answer);
  // Writes the lists that have changed.
  void save();

 private:
  struct List {
    NameMessage questions;  // The oldest comes first.
    std::set<std::pair<NameItem::Kind, std::string>> known;
    u64 version = 0;
    bool is_changed = false;
  };

  std::string file_of(const std::string& program) const;
  List& list_of(const std::string& program);
  void add(Reader& host, const std::string& program, NameItem::Kind kind, const std::string& path);

  const std::string cache_dir_;
  std::map<std::string, List> lists_;
  u64 last_version_ = 0;
};

}  // namespace omig::host
