// SPDX-License-Identifier: Apache-2.0
#include "lib/os/ring.h"

#include <cstdlib>
#include <cstring>

namespace omig {
namespace {

constexpr unsigned kStreamEntries = 8;

std::unexpected<Error> refused(const char* step, int result) {
  return failure(std::string(step) + ": " + std::strerror(-result));
}

// liburing 2.3 declares its wrappers for restrictions but does not export them.
int restrict_and_enable(io_uring* ring) {
  std::vector<io_uring_restriction> allowed;
  for (const __u8 op :
       {IORING_OP_SEND, IORING_OP_RECV, IORING_OP_POLL_ADD, IORING_OP_LINK_TIMEOUT, IORING_OP_ASYNC_CANCEL}) {
    io_uring_restriction& rule = allowed.emplace_back();
    rule.opcode = IORING_RESTRICTION_SQE_OP;
    rule.sqe_op = op;
  }
  io_uring_restriction& flags = allowed.emplace_back();
  flags.opcode = IORING_RESTRICTION_SQE_FLAGS_ALLOWED;
  flags.sqe_flags = IOSQE_IO_LINK | IOSQE_CQE_SKIP_SUCCESS | IOSQE_ASYNC;
  const auto fd = static_cast<unsigned>(ring->ring_fd);
  const int result =
      io_uring_register(fd, IORING_REGISTER_RESTRICTIONS, allowed.data(), static_cast<unsigned>(allowed.size()));
  return result < 0 ? result : io_uring_register(fd, IORING_REGISTER_ENABLE_RINGS, nullptr, 0);
}

}  // namespace

Expected<std::unique_ptr<Ring>> Ring::create(unsigned entries, Use use) {
  if (const char* wanted = std::getenv("OMIG_IO_URING"); wanted != nullptr && std::string_view(wanted) == "0")
    return failure("it is switched off by OMIG_IO_URING=0");
  // With IORING_SETUP_DEFER_TASKRUN, a poll(2) of the ring's descriptor can wake up 10 to 30 ms after a completion.
  const unsigned mode = IORING_SETUP_COOP_TASKRUN | (use == Use::one_thread ? IORING_SETUP_SINGLE_ISSUER : 0);
  io_uring ring{};
  if (const int result = io_uring_queue_init(entries, &ring, IORING_SETUP_R_DISABLED | IORING_SETUP_SUBMIT_ALL | mode);
      result < 0)
    return refused("io_uring_setup", result);
  std::unique_ptr<Ring> made(new Ring(ring));
  if (const int result = restrict_and_enable(made->get()); result < 0) return refused("io_uring_register", result);
  return made;
}

Ring::~Ring() { io_uring_queue_exit(&ring_); }

RingPool::RingPool(size_t rings) {
  while (free_.size() < rings) {
    auto ring = Ring::create(kStreamEntries, Ring::Use::any_thread);
    if (!ring) return;
    free_.push_back(std::move(*ring));
  }
}

std::shared_ptr<Ring> RingPool::borrow() {
  const std::lock_guard lock(mutex_);
  if (free_.empty()) return nullptr;
  Ring* const ring = free_.back().release();
  free_.pop_back();
  return {ring, [this](Ring* returned) {
            const std::lock_guard again(mutex_);
            free_.emplace_back(returned);
          }};
}

}  // namespace omig
