// SPDX-License-Identifier: Apache-2.0
// Both ends of a TLS conversation on the loopback interface.
#pragma once

#include <sys/socket.h>

#include <future>

#include "lib/link/conversation.h"

namespace omig::test {

// Accepts one caller who has the ticket.
inline Conversation answer_ticket(const Fd& listener, const Ticket& ticket) {
  Fd socket(accept4(listener.get(), nullptr, nullptr, SOCK_CLOEXEC));
  TicketHello hello;
  std::string error;
  if (!read_exactly(socket.get(), &hello, sizeof hello)) return {};
  return Conversation::answer(std::move(socket), ticket, kPeerTimeout, &error);
}

struct ConversationPair {
  ConversationPair() {
    const Fd listener = listen_tcp({{127, 0, 0, 1}, 0});
    const Ticket ticket = Ticket::fresh();
    auto answered = std::async(std::launch::async, [&] { return answer_ticket(listener, ticket); });
    std::string error;
    caller = Conversation::call(local_endpoint(listener.get()), ticket, kPeerTimeout, &error);
    answerer = answered.get();
  }

  Conversation caller;
  Conversation answerer;
};

}  // namespace omig::test
