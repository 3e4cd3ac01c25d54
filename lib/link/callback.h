// SPDX-License-Identifier: Apache-2.0
// Orders reach a host through its homed's port. While that homed is down, the host connects to the homed of its guests'
// home instead, once for each visit. That homed may then use the connection as if it had opened it itself.
#pragma once

#include <string_view>

#include "lib/link/conversation.h"
#include "lib/link/mac.h"
#include "lib/link/sealed.h"

namespace omig {

struct CallbackHello {
  static constexpr u32 kVersion = 2;  // It tells this hello from a TicketHello and from that of a link.

  u32 magic = kTicketMagic;
  u32 version = kVersion;
  i32 pid = 0;  // This is a guest of the visit, whose anchor has the token.
  Mac mac{};

  // The proof only keeps strangers from occupying the place. Orders and answers are sealed as on any other connection.
  static CallbackHello of(i32 guest, const Token& token) {
    return {.pid = guest, .mac = mac_of(token, "omig callback " + std::to_string(guest))};
  }
  bool proves(const Token& token) const { return mac_equal(mac, of(pid, token).mac); }
};
static_assert(sizeof(CallbackHello) > sizeof(TicketHello));

}  // namespace omig
