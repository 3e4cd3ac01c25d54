// SPDX-License-Identifier: Apache-2.0
// Who uses the shared memory of a process that could be lent to guests: large, without a name, and so reachable only
// through the mappings and descriptors that exist now.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "homed/process/sharing.h"

namespace omig::lending {

struct View {
  u64 device = 0, inode = 0;
  u64 start = 0, end = 0, offset = 0;

  bool operator==(const View&) const = default;
};

struct Users {
  std::map<pid_t, std::vector<View>> views;
  // This is false if somebody else may use it, or a user has two views, a private one or only a descriptor.
  bool are_all_plain = true;

  // The onlooker answers with text.
  std::string to_text() const;
  static Users from_text(const std::string& text);
};

// This looks at every process. The result is empty if `pid` has no such memory.
Users find_users(pid_t pid, const MayLook& may_look = {});

}  // namespace omig::lending
