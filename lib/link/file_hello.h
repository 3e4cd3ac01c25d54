// SPDX-License-Identifier: Apache-2.0
// How a host opens a session with the file server at its guests' home (docs/internals/cache.md). Home's homed checks
// the hello and passes the connection on. The server answers with a nonce of its own, and all that follows is sealed.
#pragma once

#include "lib/link/conversation.h"
#include "lib/link/mac.h"
#include "lib/link/sealed.h"

namespace omig {

using SessionNonce = std::array<u8, 16>;

struct FileHello {
  static constexpr u32 kVersion = 3;  // It tells this hello from the others that come to homed's port.

  u32 magic = kTicketMagic;
  u32 version = kVersion;
  i32 pid = 0;  // This is a guest, whose anchor has the token.
  wire::Cipher cipher = wire::Cipher::aes128_gcm;
  SessionNonce nonce{};
  Mac mac{};

  Mac mac_under(const Token& token) const { return mac_of(token, "omig files hello " + text()); }
  bool proves(const Token& token) const { return mac_equal(mac, mac_under(token)); }
  // Both ends contribute to it, so a hello that is played again leads to other keys.
  Token session_secret(const Token& token, const SessionNonce& servers) const {
    return mac_of(token, "omig files secret " + text() + hex_encode(servers.data(), servers.size()));
  }

 private:
  std::string text() const { return hex_encode(this, offsetof(FileHello, mac)); }
};
static_assert(sizeof(FileHello) > sizeof(TicketHello));

// Shows the server that the host of this session also knows the token of another guest.
inline Mac member_proof(const Token& token, const Token& session_secret) {
  return mac_of(token, "omig files member " + hex_encode(session_secret.data(), session_secret.size()));
}

}  // namespace omig
