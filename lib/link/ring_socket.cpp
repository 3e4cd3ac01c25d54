// SPDX-License-Identifier: Apache-2.0
#include "lib/link/ring_socket.h"

#include <poll.h>
#include <sys/socket.h>

#include <cerrno>
#include <system_error>
#include <utility>

#include "lib/os/ring.h"

namespace omig {
namespace {

constexpr u64 kTransfer = 1;
constexpr u64 kTimeout = 2;

}  // namespace

using std::chrono::milliseconds;

RingSocket::~RingSocket() {
  if (ring_ && !sending_.empty()) await_transfer(1);
}

bool RingSocket::transfer_all(Direction direction, std::span<u8> bytes, Patience& patience) {
  while (!bytes.empty()) {
    const long result = patience.spend([&](milliseconds slice) { return transfer(direction, bytes, slice); });
    if (result > 0) {
      bytes = bytes.subspan(static_cast<size_t>(result));
    } else if (result != -EAGAIN || patience.over()) {
      errno = result == -EAGAIN ? ETIMEDOUT : result == 0 ? EPIPE : static_cast<int>(-result);
      return false;
    }
  }
  return true;
}

// The operation takes what fits into the socket's buffer and never waits, so it needs no time-out.
void RingSocket::begin_send(std::span<u8> bytes) {
  sending_ = bytes;
  if (!ring_ || bytes.empty()) return;
  io_uring_sqe* const operation = io_uring_get_sqe(ring_->get());
  io_uring_prep_send(operation, socket_, bytes.data(), bytes.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
  operation->flags = IOSQE_ASYNC;
  operation->user_data = kTransfer;
  io_uring_submit(ring_->get());
}

// A lasting error shows again when the rest is sent.
bool RingSocket::finish_send(Patience& patience) {
  const std::span<u8> bytes = std::exchange(sending_, {});
  const long sent = ring_ && !bytes.empty() ? await_transfer(1) : 0;
  return transfer_all(Direction::out, bytes.subspan(static_cast<size_t>(std::max(sent, 0L))), patience);
}

long RingSocket::transfer(Direction direction, std::span<u8> bytes, milliseconds timeout) {
  const long result = ring_ ? transfer_by_ring(direction, bytes, timeout) : transfer_plainly(direction, bytes, timeout);
  return result == -EINTR ? -EAGAIN : result;
}

long RingSocket::transfer_plainly(Direction direction, std::span<u8> bytes, milliseconds timeout) const {
  const auto attempt = [&]() -> long {
    const ssize_t moved = direction == Direction::in
                              ? recv(socket_, bytes.data(), bytes.size(), MSG_DONTWAIT)
                              : send(socket_, bytes.data(), bytes.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
    return moved >= 0 ? moved : -errno;
  };
  if (const long result = attempt(); result != -EAGAIN) return result;
  pollfd ready{socket_, static_cast<short>(direction == Direction::in ? POLLIN : POLLOUT), 0};
  const int count = poll(&ready, 1, static_cast<int>(timeout.count()));
  if (count < 0) return -errno;
  return count == 0 ? -EAGAIN : attempt();
}

long RingSocket::transfer_by_ring(Direction direction, std::span<u8> bytes, milliseconds timeout) {
  io_uring* const ring = ring_->get();
  io_uring_sqe* const operation = io_uring_get_sqe(ring);
  if (direction == Direction::in)
    io_uring_prep_recv(operation, socket_, bytes.data(), bytes.size(), 0);
  else
    io_uring_prep_send(operation, socket_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
  operation->flags = IOSQE_IO_LINK;
  operation->user_data = kTransfer;
  __kernel_timespec limit{timeout.count() / 1000, timeout.count() % 1000 * 1'000'000};
  io_uring_sqe* const timer = io_uring_get_sqe(ring);
  io_uring_prep_link_timeout(timer, &limit, 0);
  timer->user_data = kTimeout;
  return await_transfer(2);
}

// The kernel may use the operations' memory until they have completed, so no signal may end this wait.
long RingSocket::await_transfer(unsigned completions) {
  io_uring* const ring = ring_->get();
  while (io_uring_cq_ready(ring) < completions) {
    const int result = io_uring_submit_and_wait(ring, completions);
    if (result < 0 && result != -EINTR && result != -EAGAIN && result != -ENOMEM)
      throw std::system_error(-result, std::generic_category(), "io_uring_enter");
  }
  long moved = 0;
  for (io_uring_cqe* done = nullptr; io_uring_peek_cqe(ring, &done) == 0; io_uring_cqe_seen(ring, done))
    if (done->user_data == kTransfer) moved = done->res;
  return moved == -ECANCELED ? -EAGAIN : moved;
}

}  // namespace omig
