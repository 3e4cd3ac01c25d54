// SPDX-License-Identifier: Apache-2.0
// The cluster's map as a file on this machine, and this machine's place in it.
#pragma once

#include <string>
#include <vector>

#include "lib/cluster/map.h"
#include "lib/cluster/membership.h"

namespace omig {

inline constexpr const char* kDefaultMap = "/etc/openmosix.map";

// The address of a host name or address, IPv4 if it has both; nothing if it has none. DNS may take seconds.
std::optional<cluster::IpAddress> look_up(const std::string& name);
// Takes HOST or HOST:PORT, and may wait for a name server.
std::optional<Endpoint> look_up_endpoint(const std::string& text, u16 default_port = cluster::kHomedPort);

// Reads and checks it ("-": standard input); host names are looked up. Throws std::runtime_error with one line,
// FILE:LINE: what is wrong, of the first error.
cluster::NodeMap read_map(const std::string& name);

// The IPv4 and routable IPv6 addresses of this machine's interfaces that are up. Throws if they cannot be listed.
std::vector<cluster::IpAddress> own_addresses();

struct MapPlace {
  u32 id = 0;
  cluster::IpAddress address = 0;          // one of ours: the node's main one if it is, else an ALIAS
  std::vector<cluster::IpAddress> others;  // the main addresses of all other nodes
};

// Throws std::runtime_error, one line that names `file`, if no address is in the map or they are those of two nodes.
MapPlace place_in_map(const cluster::NodeMap& map, const std::vector<cluster::IpAddress>& own, const std::string& file);

// As a node of the map. All of them listen on the same port. Throws as place_in_map does.
cluster::Membership membership_by(const cluster::NodeMap& map, const std::vector<cluster::IpAddress>& own, u16 port,
                                  const std::string& file);

}  // namespace omig
