// SPDX-License-Identifier: Apache-2.0
#include "lib/link/socket_bio.h"

#include <poll.h>
#include <sys/socket.h>

#include <cerrno>
#include <system_error>

#include "lib/os/ring.h"

namespace omig {

using std::chrono::milliseconds;

BIO* SocketBio::make_bio() {
  static const BIO_METHOD* const method = [] {
    BIO_METHOD* const made = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "omig socket");
    if (made != nullptr) {
      BIO_meth_set_read_ex(made, read);
      BIO_meth_set_write_ex(made, write);
      BIO_meth_set_ctrl(made, control);
    }
    return made;
  }();
  BIO* const bio = method != nullptr ? BIO_new(method) : nullptr;
  if (bio == nullptr) return nullptr;
  BIO_set_data(bio, this);
  BIO_set_init(bio, 1);
  return bio;
}

int SocketBio::read(BIO* bio, char* data, size_t bytes, size_t* got) {
  SocketBio& self = *static_cast<SocketBio*>(BIO_get_data(bio));
  BIO_clear_retry_flags(bio);
  *got = 0;
  Patience none(milliseconds(0));
  Patience& patience = self.patience_ != nullptr ? *self.patience_ : none;
  // During a handshake, the other end answers only what it has been sent.
  if (!self.flush(patience)) return 0;
  const long result = patience.spend([&](milliseconds slice) {
    return self.transfer(Direction::in, {data, bytes}, slice);
  });
  if (result > 0) {
    *got = static_cast<size_t>(result);
    return 1;
  }
  self.at_end_ = result == 0;
  if (result == -EAGAIN) BIO_set_retry_read(bio);
  errno = static_cast<int>(-result);
  return 0;
}

int SocketBio::write(BIO* bio, const char* data, size_t bytes, size_t* put) {
  std::vector<char>& unsent = static_cast<SocketBio*>(BIO_get_data(bio))->unsent_;
  unsent.insert(unsent.end(), data, data + bytes);
  *put = bytes;
  return 1;
}

long SocketBio::control(BIO* bio, int command, long /*number*/, void* /*pointer*/) {
  if (command == BIO_CTRL_EOF) return static_cast<SocketBio*>(BIO_get_data(bio))->at_end_ ? 1 : 0;
  return command == BIO_CTRL_FLUSH ? 1 : 0;
}

bool SocketBio::flush(Patience& patience) {
  std::span<char> rest(unsent_);
  long error = 0;
  while (!rest.empty() && error == 0) {
    const long result = patience.spend([&](milliseconds slice) { return transfer(Direction::out, rest, slice); });
    if (result > 0)
      rest = rest.subspan(static_cast<size_t>(result));
    else if (result != -EAGAIN)
      error = result == 0 ? EPIPE : -result;
    else if (patience.over())
      error = ETIMEDOUT;
  }
  // What could not be sent is dropped, so that the other end's last words can still be read.
  unsent_.clear();
  if (error != 0) errno = static_cast<int>(error);
  return error == 0;
}

long SocketBio::transfer(Direction direction, std::span<char> bytes, milliseconds timeout) {
  const long result = ring_ ? transfer_by_ring(direction, bytes, timeout) : transfer_plainly(direction, bytes, timeout);
  return result == -EINTR ? -EAGAIN : result;
}

long SocketBio::transfer_plainly(Direction direction, std::span<char> bytes, milliseconds timeout) const {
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

long SocketBio::transfer_by_ring(Direction direction, std::span<char> bytes, milliseconds timeout) {
  constexpr u64 kTransfer = 1;
  constexpr u64 kTimeout = 2;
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

  // The kernel may use `bytes` and `limit` until both have completed, so no signal may end this wait.
  while (io_uring_cq_ready(ring) < 2) {
    const int result = io_uring_submit_and_wait(ring, 2);
    if (result < 0 && result != -EINTR && result != -EAGAIN && result != -ENOMEM)
      throw std::system_error(-result, std::generic_category(), "io_uring_enter");
  }
  long moved = 0;
  for (io_uring_cqe* done = nullptr; io_uring_peek_cqe(ring, &done) == 0; io_uring_cqe_seen(ring, done))
    if (done->user_data == kTransfer) moved = done->res;
  return moved == -ECANCELED ? -EAGAIN : moved;
}

}  // namespace omig
