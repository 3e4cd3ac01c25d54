// SPDX-License-Identifier: Apache-2.0
// Transfers on a stream socket, through an io_uring or through plain system calls.
#pragma once

#include <memory>
#include <span>

#include "lib/base/patience.h"
#include "lib/base/types.h"

namespace omig {

class Ring;

class RingSocket {
 public:
  enum class Direction { in, out };

  // A null ring selects plain system calls.
  explicit RingSocket(int socket, std::shared_ptr<Ring> ring = nullptr) : socket_(socket), ring_(std::move(ring)) {}
  RingSocket(const RingSocket&) = delete;
  RingSocket& operator=(const RingSocket&) = delete;
  ~RingSocket();

  int fd() const { return socket_; }
  void use_ring(std::shared_ptr<Ring> ring) { ring_ = std::move(ring); }

  // Returns the number of bytes moved, -EAGAIN if the time ran out, or another negative errno.
  long transfer(Direction direction, std::span<u8> bytes, std::chrono::milliseconds timeout);
  // After a failure errno says why.
  bool transfer_all(Direction direction, std::span<u8> bytes, Patience& patience);

  // Has a thread of the kernel send the bytes while the caller goes on. Until finish_send() they must stay as they are,
  // and nothing else may use the ring.
  void begin_send(std::span<u8> bytes);
  bool finish_send(Patience& patience);

 private:
  long transfer_plainly(Direction direction, std::span<u8> bytes, std::chrono::milliseconds timeout) const;
  long transfer_by_ring(Direction direction, std::span<u8> bytes, std::chrono::milliseconds timeout);
  long await_transfer(unsigned completions);

  const int socket_;
  std::shared_ptr<Ring> ring_;
  std::span<u8> sending_;
};

}  // namespace omig
