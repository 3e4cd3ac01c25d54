// SPDX-License-Identifier: Apache-2.0
// The two directories of a homed, which may be one: its state directory, which a reboot may empty, and the one for what
// must outlive that (kept_dir_of in lib/base/paths.h). All functions throw std::runtime_error.
#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "lib/link/peer.h"

namespace omig {

// Makes it, with the folders that others than homed write to. It is ours alone; only at root's usual place may others
// enter it, to reach the sockets and their own files of the ledger. Returns its path without links.
std::string prepare_state_dir(const std::string& dir);

// Holds homed.pid locked for as long as it lives: two daemons on one directory would fight over the sockets.
Fd lock_directory(const std::string& dir);

struct KeptDir {
  std::string path;
  Fd lock;  // homes may be shared, and two nodes of one name would be the same node; none if it is the state directory
};
using Log = std::function<void(std::string_view)>;

// Makes the directory that belongs to this state directory, and takes over what older versions kept in that one. If
// that cannot be done, and this node's identity is still in the state directory, `log` is told and all stays there.
KeptDir prepare_kept_dir(const std::string& state_dir, const Log& log);
KeptDir prepare_kept_dir(const std::string& state_dir, const std::string& kept_dir, const Log& log);

// A part of it: moves the files that only `from` has; all of them or none.
void take_over(const std::string& from, const std::string& to);

}  // namespace omig
