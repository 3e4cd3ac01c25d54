// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/address.h"

#include <netinet/in.h>
#include <sys/socket.h>

#include <cerrno>
#include <utility>
#include <vector>

#include "homed/cluster/map_file.h"

namespace omig {

bool has_address(const Endpoint& at) {
  const sockaddr_storage any_port = Endpoint{at.address, 0, at.ipv6}.to_sockaddr();
  const Fd fd(socket(at.family(), SOCK_STREAM | SOCK_CLOEXEC, 0));
  const bool bound = bind(fd.get(), reinterpret_cast<const sockaddr*>(&any_port), sizeof any_port) == 0;
  return bound || errno != EADDRNOTAVAIL;
}

std::optional<Endpoint> address_towards(const Endpoint& to, u16 port) {
  const sockaddr_storage there = to.to_sockaddr();
  const Fd fd(socket(to.family(), SOCK_DGRAM | SOCK_CLOEXEC, 0));
  // Sends nothing.
  if (!fd || connect(fd.get(), reinterpret_cast<const sockaddr*>(&there), sizeof there) != 0) return std::nullopt;
  Endpoint ours = local_endpoint(fd.get());
  ours.port = port;
  return ours;
}

bool is_wildcard(const Endpoint& at) {
  return at.ipv6 ? at.address_text() == "[::]" : cluster::address_in(at) == INADDR_ANY;
}
bool is_loopback(const Endpoint& at) {
  return at.ipv6 ? at.address_text() == "[::1]" : at.address[0] == IN_LOOPBACKNET;
}

Endpoint address_to_advertise(const std::vector<Endpoint>& peers, u16 port) {
  std::vector<Endpoint> destinations = peers;
  std::erase_if(destinations, [](const Endpoint& to) { return to.ipv6.has_value(); });  // 0.0.0.0 takes only IPv4.
  destinations.push_back({{203, 0, 113, 1}, port});  // No network has it (RFC 5737), so the default route applies.
  for (const Endpoint& to : destinations)
    if (const auto ours = address_towards(to, port); ours && !is_wildcard(*ours) && !is_loopback(*ours)) return *ours;
  for (const cluster::IpAddress address : own_addresses())
    if (const Endpoint ours = cluster::endpoint_of(address, port); !ours.ipv6 && !is_loopback(ours)) return ours;
  return cluster::endpoint_at(INADDR_LOOPBACK, port);
}

cluster::Membership at_new_address(cluster::Membership membership, const Endpoint& listen, bool listen_given,
                                   const std::string& file) {
  const u16 port = membership.listen.port;
  if (membership.form == cluster::Form::map) {
    const auto ours = listen_given ? std::vector{cluster::ip_address_of(listen)} : own_addresses();
    return membership_by(membership.map, ours, port, file);
  }
  if (listen_given || membership.peers.empty())
    membership.listen = listen;
  else if (const auto ours = address_towards(membership.peers.front(), port))
    membership.listen = *ours;
  return membership;
}

}  // namespace omig
