// SPDX-License-Identifier: Apache-2.0
// IPv4 and IPv6 addresses as numbers, so that a map can count through a range of either kind.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "lib/base/types.h"

namespace omig {
struct Endpoint;
}

namespace omig::cluster {

// An IPv4 address has its mapped form (RFC 4291): 10.0.0.1 is ::ffff:a00:1.
using IpAddress = __uint128_t;

constexpr IpAddress mapped_ipv4(u32 address) { return IpAddress{0xffff} << 32 | address; }
constexpr bool is_ipv4(IpAddress address) { return address >> 32 == 0xffff; }
// True for global and unique local IPv6 addresses. The others are ambiguous or lead to no single other machine.
constexpr bool is_routable_ipv6(IpAddress address) { return address >> 125 == 1 || address >> 121 == 0xfc >> 1; }

IpAddress ip_address_of(const Endpoint& endpoint);
Endpoint endpoint_of(IpAddress address, u16 port);

// Takes A.B.C.D, or an IPv6 address with or without brackets, and no port.
std::optional<IpAddress> parse_ip_address(std::string_view text);
// The text has no brackets.
std::string ip_address_text(IpAddress address);

}  // namespace omig::cluster
