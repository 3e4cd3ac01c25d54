// SPDX-License-Identifier: Apache-2.0
// omctl looks up the names of users, because a directory service might keep homed waiting.
#pragma once

#include <pwd.h>

#include <array>
#include <string>

namespace omig {

// Returns the number if the user has no name.
inline std::string user_name(uid_t uid) {
  passwd entry{};
  passwd* found = nullptr;
  std::array<char, 4096> buffer{};
  getpwuid_r(uid, &entry, buffer.data(), buffer.size(), &found);
  return found != nullptr ? found->pw_name : std::to_string(uid);
}

}  // namespace omig
