// SPDX-License-Identifier: Apache-2.0
// Processes that descend from one parent by fork have most pages in common, and these travel to a node only once.
//
// A large process that leaves home names its family. If the target has a guest that came under that name, it copies
// that guest's pages into the new one and tells their digests. The pre-copy then sends only the pages that differ.
#pragma once

#include "homed/host/memory/pre_copy.h"
#include "lib/link/conversation.h"

namespace omig::host {

// Whoever knows the name can get a copy of those guests' memory. So it is a secret of this mover and that node.
std::string family_name(pid_t pid, const std::string& node);

// The first move of a family to a node makes the others wait, for they can then use what it has brought.
class FamilyTurn {
 public:
  explicit FamilyTurn(std::string family);
  ~FamilyTurn();
  FamilyTurn(const FamilyTurn&) = delete;
  FamilyTurn& operator=(const FamilyTurn&) = delete;

 private:
  const std::string family_;
  bool is_first_ = false;
};

// The source's part, between the welcome and the first round. Returns false if the target is gone.
bool ask_for_relative_pages(Conversation& target, PreCopy& pre_copy);

// The target's part. `find_relative` returns 0 if there is none. Returns false if the source is gone, or if the guest
// does not take the pages.
bool copy_relative_pages(Conversation& source, const std::function<pid_t()>& find_relative, pid_t guest,
                         const Ranges& areas);

}  // namespace omig::host
