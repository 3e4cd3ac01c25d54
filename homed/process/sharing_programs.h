// SPDX-License-Identifier: Apache-2.0
// Remembers the programs that map files shared soon after their start, as SQLite does. Their later runs leave home with
// what a guest needs to make such mappings itself.
#pragma once

#include <map>
#include <string>

#include "homed/process/named_files.h"
#include "lib/image/anchor.h"

namespace omig {

class SharingPrograms {
 public:
  // A program that has once used a remote mapping too often is left as it is. A JVM would lose its local counters.
  void note_return(const std::string& program, const Anchor& anchor) {
    constexpr size_t kMostPrograms = 1'000;
    if (program.empty() || (known_.size() >= kMostPrograms && !known_.contains(program))) return;
    if (anchor.remote_use == RemoteUse::too_often)
      known_[program] = false;
    else if (is_return_for_sharing(std::data(anchor.came_home_for)))
      known_.try_emplace(program, true);
  }

  bool has(const std::string& program) const { return known_.contains(program) && known_.at(program); }

 private:
  std::map<std::string, bool> known_;
};

}  // namespace omig
