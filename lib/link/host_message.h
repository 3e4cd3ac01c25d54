// SPDX-License-Identifier: Apache-2.0
// Messages between homed and a host of its node, on a Unix socket (docs/internals/host.md). Each datagram holds a JSON
// object, a NUL and raw bytes, and may bring one descriptor.
#pragma once

#include <span>
#include <vector>

#include "lib/link/peer.h"
#include "lib/os/datagram.h"

namespace omig {

struct HostMessage {
  // It holds a hello and the longest first record.
  static constexpr size_t kMostBytes = 80U << 10;

  nlohmann::json head;
  std::vector<u8> bytes;
  Fd fd;

  // These return false or nothing with errno set, which is 0 at the socket's end.
  bool send(int socket, int flags = 0) const {
    std::string text = head.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
    text.append(1, '\0').append(bytes.begin(), bytes.end());
    const int passed = fd.get();
    return send_datagram(socket, text.data(), text.size(), {&passed, fd ? 1U : 0U}, flags);
  }

  static std::optional<HostMessage> receive(int socket, std::span<char> buffer, int flags = 0) {
    int passed = -1;
    const ssize_t got = receive_datagram(socket, buffer.data(), buffer.size(), {&passed, 1}, flags);
    if (got == 0) errno = 0;
    if (got <= 0) return std::nullopt;
    const std::string_view all(buffer.data(), static_cast<size_t>(got));
    const std::string_view text = all.substr(0, all.find('\0'));
    const std::string_view rest = all.substr(std::min(text.size() + 1, all.size()));
    return HostMessage{json_from(text), {rest.begin(), rest.end()}, Fd(passed)};
  }
};

}  // namespace omig
