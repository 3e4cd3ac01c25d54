// SPDX-License-Identifier: Apache-2.0
// Whether this node takes a process that a member wants to send.
#pragma once

#include "homed/daemon.h"
#include "lib/cluster/membership.h"

namespace omig {

// Returns the versions of the link that the sender of this request speaks.
wire::Versions versions_in(const Json& request);

struct NotAdmitted {
  std::string reason;
  cluster::UnfitFor whom;
};

// `asker` is the fingerprint of the member, and `request` is only what it claims.
std::optional<NotAdmitted> why_not_admitted(Daemon& d, cluster::Form form, const std::string& asker,
                                            const Json& request);

// Returns true if this process of ours is a guest of the node with this fingerprint, which may be our own.
bool is_guest_of(const Daemon& d, const Process& process, const std::string& fingerprint);

}  // namespace omig
