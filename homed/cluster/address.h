// SPDX-License-Identifier: Apache-2.0
// Where the others reach this machine, which may change while it is off.
#pragma once

#include <optional>
#include <string>

#include "lib/cluster/membership.h"

namespace omig {

// Whether this machine could listen there.
bool has_address(const Endpoint& at);

// Which of our addresses packets to `to` would bear; nothing: there is no way there.
std::optional<Endpoint> address_towards(const Endpoint& to, u16 port);

// True for 0.0.0.0, at which a node can listen but not be reached.
bool is_wildcard(const Endpoint& at);
bool is_loopback(const Endpoint& at);

// The address that a node which listens at all of them tells the others: the one that leads to a peer, else that of the
// default route, else the first that is not loopback, else 127.0.0.1.
Endpoint address_to_advertise(const std::vector<Endpoint>& peers, u16 port);

// A membership whose own address this machine has no more. It gets that of the command line (`listen`) if one was
// given, else the one by which the first peer is reached; while there is no way to that, it stays as it is. A map knows
// nodes by their addresses: throws std::runtime_error if `file`, where it stands, has none of this machine's.
cluster::Membership at_new_address(cluster::Membership membership, const Endpoint& listen, bool listen_given,
                                   const std::string& file);

}  // namespace omig
