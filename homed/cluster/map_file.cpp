// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/map_file.h"

#include <arpa/inet.h>
#include <fmt/format.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netdb.h>
#include <netinet/in.h>

#include <cerrno>
#include <cstring>
#include <stdexcept>

#include "homed/cluster/address.h"
#include "lib/os/file.h"

namespace omig {

using cluster::IpAddress;

std::optional<IpAddress> look_up(const std::string& name) {
  const addrinfo hints{.ai_socktype = SOCK_STREAM};
  addrinfo* found = nullptr;
  if (getaddrinfo(name.c_str(), nullptr, &hints, &found) != 0) return std::nullopt;
  const addrinfo* chosen = found;  // IPv4 is preferred, because nodes of earlier releases know nothing else.
  while (chosen != nullptr && chosen->ai_family != AF_INET) chosen = chosen->ai_next;
  const Endpoint at = Endpoint::from_sockaddr(*(chosen != nullptr ? chosen : found)->ai_addr);
  freeaddrinfo(found);
  // Debian's /etc/hosts gives a machine's own name this address, at which no other machine reaches it.
  const bool is_own_name = at.address_text() == "127.0.1.1" && name != "127.0.1.1";
  return cluster::ip_address_of(is_own_name ? address_to_advertise({}, cluster::kHomedPort) : at);
}

std::optional<Endpoint> look_up_endpoint(const std::string& text, u16 default_port) {
  if (const auto plain = Endpoint::parse(text, default_port)) return plain;
  const size_t colon = std::min(text.find(':'), text.size());
  // The resolver would take a mistyped address like 10.0.1 for an abbreviated one.
  if (text.find_first_not_of("0123456789.") >= colon || text.starts_with('[') || text.rfind(':') + 1 > colon + 1)
    return std::nullopt;
  const auto address = look_up(text.substr(0, colon));
  if (!address) return std::nullopt;
  return Endpoint::parse(cluster::endpoint_of(*address, 0).address_text() + text.substr(colon), default_port);
}

cluster::NodeMap read_map(const std::string& name) {
  const bool standard = name == "-";
  const std::string file = standard ? "standard input" : name;
  const auto text = read_text_file(standard ? "/dev/stdin" : name, cluster::kMaxMapBytes + 1);
  if (!text) throw std::runtime_error(fmt::format("cannot read the map {}: {}", file, std::strerror(errno)));
  cluster::ParsedMap parsed = cluster::parse_map(*text, look_up);
  if (parsed.errors.empty()) return std::move(parsed.map);
  const cluster::MapError& first = parsed.errors.front();
  std::string message = first.line == 0 ? fmt::format("the map {}: {}", file, first.text)
                                        : fmt::format("{}:{}: {}", file, first.line, first.text);
  if (parsed.errors.size() > 1) message += fmt::format(" (the first of {} mistakes)", parsed.errors.size());
  throw std::runtime_error(message);
}

std::vector<IpAddress> own_addresses() {
  ifaddrs* list = nullptr;
  if (getifaddrs(&list) != 0)
    throw std::runtime_error(fmt::format("cannot list this machine's addresses: {}", std::strerror(errno)));
  std::vector<IpAddress> addresses;
  for (const ifaddrs* each = list; each != nullptr; each = each->ifa_next) {
    if (each->ifa_addr == nullptr || (each->ifa_flags & IFF_UP) == 0) continue;
    const IpAddress address = cluster::ip_address_of(Endpoint::from_sockaddr(*each->ifa_addr));
    if (each->ifa_addr->sa_family == AF_INET || cluster::is_routable_ipv6(address)) addresses.push_back(address);
  }
  freeifaddrs(list);
  return addresses;
}

MapPlace place_in_map(const cluster::NodeMap& map, const std::vector<IpAddress>& own, const std::string& file) {
  MapPlace place;
  std::string tried;
  for (const IpAddress address : own) {
    tried += (tried.empty() ? "" : ", ") + cluster::ip_address_text(address);
    const auto id = map.id_of(address);
    if (!id) continue;
    if (place.id != 0 && place.id != *id)
      throw std::runtime_error(
          fmt::format("the map {} has this machine twice: as node {} ({}) and as node {} ({}); "
                      "make one of them an ALIAS",
                      file, place.id, cluster::ip_address_text(place.address), *id, cluster::ip_address_text(address)));
    if (place.id == 0 || map.address_of(*id) == address) place.address = address;
    place.id = *id;
  }
  if (place.id == 0)
    throw std::runtime_error(fmt::format("this machine is not in the map {}: it has {}; add a line for it", file,
                                         tried.empty() ? "no address" : tried));
  place.others = map.others(place.id);
  return place;
}

cluster::Membership membership_by(const cluster::NodeMap& map, const std::vector<IpAddress>& own, u16 port,
                                  const std::string& file) {
  const MapPlace place = place_in_map(map, own, file);
  cluster::Membership membership;
  membership.form = cluster::Form::map;
  membership.id = place.id;
  membership.listen = cluster::endpoint_of(place.address, port);
  for (const IpAddress other : place.others) membership.peers.push_back(cluster::endpoint_of(other, port));
  membership.map = map;
  return membership;
}

}  // namespace omig
