// SPDX-License-Identifier: Apache-2.0
// Every hello on homed's port begins like a TicketHello, whose version says which kind it is.
#pragma once

#include <array>
#include <bit>
#include <cstring>
#include <optional>

#include "homed/cluster/stream.h"
#include "lib/link/conversation.h"

namespace omig {

// Returns the whole hello, or nothing if its rest does not arrive in time.
template <class Hello>
awaitable<std::optional<Hello>> read_rest_of_hello(tcp::socket& socket, TicketHello beginning) {
  static_assert(sizeof(Hello) > sizeof(TicketHello));
  constexpr milliseconds kTimeout{3'000};
  std::array<u8, sizeof(Hello)> bytes{};
  std::memcpy(bytes.data(), &beginning, sizeof beginning);
  if (!co_await net::read_soon(socket, &bytes[sizeof beginning], bytes.size() - sizeof beginning, kTimeout))
    co_return std::nullopt;
  co_return std::bit_cast<Hello>(bytes);
}

}  // namespace omig
