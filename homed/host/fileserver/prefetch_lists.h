// SPDX-License-Identifier: Apache-2.0
// Home's copies of the access lists. It collects what hosts report, passes that on to the others, and keeps the lists
// on disk. One thread uses this class.
#pragma once

#include <map>

#include "homed/host/fileserver/access_list.h"

namespace omig::host {

class PrefetchLists {
 public:
  // One host has had the list of each of these programs up to that position.
  using Positions = std::map<std::string, u64>;

  explicit PrefetchLists(std::string cache_dir) : cache_dir_(std::move(cache_dir)) {}

  // The result lasts until the next call of any method.
  AccessList& list_of(const std::string& program);
  // Takes an `accessed` item. A host can add only to the lists of programs that it has had as guests.
  void take_report(Positions& host, const NameItem& report);
  // Appends what the host has not had of the program's list.
  void pass_on(Positions& host, const std::string& program, NameMessage* answer);
  // Writes the lists that have changed.
  void save();

 private:
  struct List {
    explicit List(u64 first_position) : entries(first_position) {}

    AccessList entries;
    u64 saved_up_to = 0;
  };

  std::string file_of(const std::string& program) const;

  const std::string cache_dir_;
  std::map<std::string, List> lists_;
  u64 first_position_ = 0;  // A list that is loaded again is new to all hosts.
};

}  // namespace omig::host
