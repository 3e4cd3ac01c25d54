// SPDX-License-Identifier: Apache-2.0
// Orders to a running omig-host, ours or another node's: whoever knows its token may give them (docs/internals/host.md).
#pragma once

#include <optional>

#include "homed/cluster/stream.h"
#include "lib/link/sealed.h"

namespace omig {

struct HostAddress {
  Endpoint at;
  Token token{};
};

// A move may carry a big image over a slow link, a megabyte a second at least; the two sides have their own limits for
// silence. How much comes home is not asked before.
inline milliseconds move_timeout(u64 bytes) { return milliseconds(600'000 + bytes / 1'000); }
inline constexpr milliseconds kHomecomingTimeout{3'600'000};

inline Json order_of(const char* what, i32 pid) { return {{"op", what}, {"pid", pid}}; }

// A conversation with a host, for one who has more than one order.
class HostLine {
 public:
  HostLine(asio::any_io_executor executor, HostAddress host) : host_(std::move(host)), socket_(std::move(executor)) {}
  // One at a time. Nothing: the host cannot be reached or does not answer in time; the next order begins anew.
  awaitable<std::optional<Json>> ask(Json request, milliseconds timeout);
  // The next order goes on this connection, which the host has opened.
  void use(Fd connection);
  // Returns false if no order can have reached the host.
  bool has_connected() const { return has_connected_; }

 private:
  awaitable<bool> say(std::string frame, i32 pid, milliseconds timeout);
  HostAddress host_;
  tcp::socket socket_;
  std::optional<Seals> seals_;  // none: no conversation
  bool has_connected_ = false;
};

}  // namespace omig
