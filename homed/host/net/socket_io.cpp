// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/socket_io.h"

#include <poll.h>
#include <sys/epoll.h>
#include <sys/socket.h>

#include <array>
#include <cerrno>
#include <utility>
#include <vector>

#include "lib/os/fd.h"
#include "lib/os/ring.h"

namespace omig::host {
namespace {

constexpr unsigned kBatch = 256;

// A send and its receive are one chain with one completion: the send's if it fails, else the receive's.
class RingIo final : public SocketIo {
 public:
  explicit RingIo(std::unique_ptr<Ring> ring) : ring_(std::move(ring)) {}

  void watch(int fd, Callback done) override {
    make_room(1);
    io_uring_sqe* const poll = io_uring_get_sqe(ring_->get());
    io_uring_prep_poll_add(poll, fd, POLLIN);
    poll->user_data = remember(std::move(done));
  }

  void exchange(int fd, std::span<const u8> out, std::span<u8> in, Callback done) override {
    make_room(2);
    const u64 name = remember(std::move(done));
    if (!out.empty()) {
      io_uring_sqe* const send = io_uring_get_sqe(ring_->get());
      io_uring_prep_send(send, fd, out.data(), out.size(), MSG_WAITALL | MSG_NOSIGNAL);
      send->flags = IOSQE_IO_LINK | IOSQE_CQE_SKIP_SUCCESS;
      send->user_data = name | kSend;
    }
    io_uring_sqe* const receive = io_uring_get_sqe(ring_->get());
    io_uring_prep_recv(receive, fd, in.data(), in.size(), 0);
    if (!out.empty()) receive->ioprio = IORING_RECVSEND_POLL_FIRST;  // The answer cannot be there yet.
    receive->user_data = name;
  }

  bool has_queued() const override { return io_uring_sq_ready(ring_->get()) != 0; }

  void dispatch(bool wait) override {
    io_uring* const ring = ring_->get();
    if (wait && io_uring_cq_ready(ring) == 0)
      io_uring_submit_and_wait(ring, 1);
    else
      io_uring_submit(ring);
    io_uring_cqe* entry = nullptr;
    for (unsigned count = 0; count < kBatch && io_uring_peek_cqe(ring, &entry) == 0; ++count) {
      const u64 name = entry->user_data & ~kSend;
      const long result = (entry->user_data & kSend) != 0 ? -EPIPE : entry->res;
      io_uring_cqe_seen(ring, entry);
      const Callback done = std::exchange(callbacks_[name], nullptr);
      unused_.push_back(name);
      done(result);
    }
  }

  int fd() const override { return ring_->get()->ring_fd; }

 private:
  static constexpr u64 kSend = 1ULL << 63;

  // A chain must not be split between two submissions.
  void make_room(unsigned entries) {
    while (io_uring_sq_space_left(ring_->get()) < entries) io_uring_submit(ring_->get());
  }

  u64 remember(Callback done) {
    if (unused_.empty()) {
      callbacks_.push_back(std::move(done));
      return callbacks_.size() - 1;
    }
    const u64 name = unused_.back();
    unused_.pop_back();
    callbacks_[name] = std::move(done);
    return name;
  }

  std::unique_ptr<Ring> ring_;
  std::vector<Callback> callbacks_;  // An operation's user_data is its index here.
  std::vector<u64> unused_;
};

class EpollIo final : public SocketIo {
 public:
  void watch(int fd, Callback done) override { await(fd, {.done = std::move(done)}); }

  void exchange(int fd, std::span<const u8> out, std::span<u8> in, Callback done) override {
    Operation operation{out, in, std::move(done)};
    if (send_some(fd, &operation))
      await(fd, std::move(operation));
    else
      failed_.push_back(std::move(operation.done));
  }

  bool has_queued() const override { return !failed_.empty(); }

  void dispatch(bool wait) override {
    wait = wait && failed_.empty();
    for (const Callback& done : std::exchange(failed_, {})) done(-EPIPE);
    const int count = epoll_wait(epoll_.get(), events_.data(), kBatch, wait ? -1 : 0);
    for (const epoll_event& event : std::span(events_).first(std::max(count, 0))) advance(event.data.fd, event.events);
  }

  int fd() const override { return epoll_.get(); }

 private:
  struct Operation {
    std::span<const u8> out;
    std::span<u8> in;  // It is empty for watch().
    Callback done;
  };

  static bool send_some(int fd, Operation* operation) {
    if (operation->out.empty()) return true;
    const ssize_t sent = send(fd, operation->out.data(), operation->out.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
    if (sent > 0) operation->out = operation->out.subspan(static_cast<size_t>(sent));
    return sent > 0 || errno == EAGAIN;
  }

  void await(int fd, Operation operation) {
    epoll_event event{(operation.out.empty() ? EPOLLIN : EPOLLOUT) | EPOLLONESHOT, {.fd = fd}};
    if (epoll_ctl(epoll_.get(), EPOLL_CTL_MOD, fd, &event) != 0 &&
        epoll_ctl(epoll_.get(), EPOLL_CTL_ADD, fd, &event) != 0) {
      failed_.push_back(std::move(operation.done));
      return;
    }
    const auto index = static_cast<size_t>(fd);
    if (operations_.size() <= index) operations_.resize(index + 1);
    operations_[index] = std::move(operation);
  }

  void advance(int fd, u32 events) {
    Operation operation = std::exchange(operations_[static_cast<size_t>(fd)], {});
    if (operation.in.empty()) return operation.done(events);
    if (!operation.out.empty()) return exchange(fd, operation.out, operation.in, std::move(operation.done));
    const ssize_t got = recv(fd, operation.in.data(), operation.in.size(), MSG_DONTWAIT);
    if (got < 0 && errno == EAGAIN) return await(fd, std::move(operation));
    operation.done(got);
  }

  Fd epoll_{epoll_create1(EPOLL_CLOEXEC)};
  std::vector<Operation> operations_;  // The index is the descriptor.
  std::vector<Callback> failed_;
  std::array<epoll_event, kBatch> events_{};
};

}  // namespace

Expected<std::unique_ptr<SocketIo>> make_ring_io() {
  auto ring = Ring::create(kBatch, Ring::Use::one_thread);
  if (!ring) return failure(ring.error());
  return std::make_unique<RingIo>(std::move(*ring));
}

std::unique_ptr<SocketIo> make_epoll_io() { return std::make_unique<EpollIo>(); }

}  // namespace omig::host
