// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/ip_address.h"

#include "lib/cluster/membership.h"

namespace omig::cluster {

IpAddress ip_address_of(const Endpoint& endpoint) {
  if (!endpoint.ipv6) return mapped_ipv4(address_in(endpoint));
  IpAddress address = 0;
  for (const u8 byte : *endpoint.ipv6) address = address << 8 | byte;
  return address;
}

Endpoint endpoint_of(IpAddress address, u16 port) {
  if (is_ipv4(address)) return endpoint_at(static_cast<u32>(address), port);
  std::array<u8, 16> bytes{};
  for (size_t i = bytes.size(); i-- > 0; address >>= 8) bytes[i] = static_cast<u8>(address);
  return {{}, port, bytes};
}

std::optional<IpAddress> parse_ip_address(std::string_view text) {
  if (const auto ipv4 = parse_ipv4(text)) return mapped_ipv4(*ipv4);
  const auto endpoint = Endpoint::parse(text, 1);
  if (!endpoint || !endpoint->ipv6 || text.starts_with('[') != text.ends_with(']')) return std::nullopt;
  return ip_address_of(*endpoint);
}

std::string ip_address_text(IpAddress address) {
  const std::string text = endpoint_of(address, 0).address_text();
  return is_ipv4(address) ? text : text.substr(1, text.size() - 2);
}

}  // namespace omig::cluster
