// SPDX-License-Identifier: Apache-2.0
// Sends bulk data on a SealedLink through an io_uring, so that one message is on its way while the next is made.
#pragma once

#include <optional>
#include <vector>

#include "lib/link/ring_socket.h"
#include "lib/link/sealed.h"

namespace omig {

// This is for the party that receives on the link. Between send() and flush() it must not use the link in another way.
// A connection that breaks is noticed by the next receive(), and the link sends again what was lost.
class SealedStream {
 public:
  // A null ring selects plain system calls.
  SealedStream(SealedLink& link, std::shared_ptr<Ring> ring) : link_(link), ring_(std::move(ring)) {}
  SealedStream(const SealedStream&) = delete;
  SealedStream& operator=(const SealedStream&) = delete;
  ~SealedStream() { flush(); }

  // Returns false if the link is known to be at its end.
  bool send(std::span<const u8> message);
  void flush();

 private:
  SealedLink& link_;
  const std::shared_ptr<Ring> ring_;
  std::vector<u8> sealing_, sending_;
  std::optional<RingSocket> socket_;  // It exists while a send is under way.
};

}  // namespace omig
