// SPDX-License-Identifier: Apache-2.0
// What homed owes to systemd, and what it must expect of it.
#pragma once

#include <optional>
#include <string>

namespace omig {

// Tells systemd that homed is ready (sd_notify(3)), and hides the socket from children. Returns false with errno set
// if there is a socket and the message could not be sent.
bool notify_ready();

// Returns the v2 cgroup of the unit that $OMIG_GUEST_UNIT names, or nothing if the variable is not set. That unit is in
// the same slice as homed's, and its cgroup is delegated to homed. `root` is put before each path.
//
// homed's own unit cannot serve: once its cgroup has given a controller to children, no process may enter it, so
// systemd before version 254 could not restart homed while there are guests.
std::optional<std::string> delegated_cgroup(const std::string& root);

// Moves a cgroup's processes into a child, so that it can give controllers to its children.
void move_processes_to_leaf(const std::string& cgroup);

// Returns a warning if the user's last logout may remove this state directory, and otherwise an empty string.
std::string logout_warning(const std::string& state_dir);

}  // namespace omig
