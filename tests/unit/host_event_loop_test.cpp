// SPDX-License-Identifier: Apache-2.0
// The host's event loop on both kinds of socket I/O, its workers, and the restrictions of its ring.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <sys/socket.h>

#include <future>
#include <latch>

#include "homed/host/net/event_loop.h"
#include "lib/os/ring.h"

namespace omig::host {
namespace {

struct SocketPair {
  SocketPair() {
    std::array<int, 2> ends{};
    EXPECT_EQ(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends.data()), 0);
    ours.reset(ends[0]);
    theirs.reset(ends[1]);
  }
  Fd ours, theirs;
};

class SocketIoTest : public testing::TestWithParam<bool> {
 protected:
  void SetUp() override {
    if (!GetParam()) return;
    auto ring = make_ring_io();
    if (!ring) GTEST_SKIP() << ring.error().message;
    io = std::move(*ring);
  }

  long exchange(int fd, std::span<const u8> out, std::span<u8> in) {
    std::optional<long> result;
    io->exchange(fd, out, in, [&](long got) { result = got; });
    while (!result) io->dispatch(true);
    return *result;
  }

  std::unique_ptr<SocketIo> io = make_epoll_io();
};

TEST_P(SocketIoTest, SendsMoreThanTheSocketHoldsBeforeItReceives) {
  const SocketPair pair;
  const std::vector<u8> out(4U << 20, 7);
  const std::jthread peer([&] {
    std::vector<u8> in(out.size());
    EXPECT_EQ(recv(pair.theirs.get(), in.data(), in.size(), MSG_WAITALL), std::ssize(in));
    EXPECT_EQ(in, out);
    EXPECT_EQ(write(pair.theirs.get(), "ok", 2), 2);
  });
  std::array<u8, 8> in{};
  EXPECT_EQ(exchange(pair.ours.get(), out, in), 2);
  EXPECT_EQ(in[1], 'k');
}

TEST_P(SocketIoTest, ReportsAFailedSendOnce) {
  SocketPair pair;
  pair.theirs.reset();
  std::array<u8, 8> bytes{};
  EXPECT_LE(exchange(pair.ours.get(), bytes, bytes), 0);
  const SocketPair next;
  ASSERT_EQ(write(next.theirs.get(), "abc", 3), 3);
  EXPECT_EQ(exchange(next.ours.get(), {}, bytes), 3);
}

TEST_P(SocketIoTest, KeepsMoreExchangesApartThanOneSubmissionHolds) {
  constexpr size_t kLinks = 300;
  const std::vector<SocketPair> pairs(kLinks);
  std::vector<std::array<u8, kLinks>> in(kLinks);
  std::vector<long> results;
  results.resize(kLinks);
  const std::array<u8, kLinks> bytes{};
  size_t done = 0;
  for (size_t i = 0; i < kLinks; ++i) {
    io->exchange(pairs[i].ours.get(), std::span(bytes).first(1), in[i], [&, i](long got) {
      results[i] = got;
      ++done;
    });
  }
  for (size_t i = 0; i < kLinks; ++i) ASSERT_GT(write(pairs[i].theirs.get(), bytes.data(), i + 1), 0);
  while (done < kLinks) io->dispatch(true);
  for (size_t i = 0; i < kLinks; ++i) EXPECT_EQ(results[i], static_cast<long>(i + 1));
}

// Each byte on its socket stands for a notification.
class CountingSource final : public EventLoop::Source {
 public:
  explicit CountingSource(std::latch& all_taken) : all_taken_(all_taken) {}
  int fd() const override { return pair.ours.get(); }
  bool is_waiting_for_replies() const override { return false; }
  bool on_ready(long /*events*/) override {
    char byte = 0;
    EXPECT_EQ(recv(fd(), &byte, 1, MSG_DONTWAIT), 1) << "a listener would have blocked";
    all_taken_.count_down();
    return true;
  }
  SocketPair pair;

 private:
  std::latch& all_taken_;
};

TEST_P(SocketIoTest, TheLoopServesEverySourceAndPostedWork) {
  constexpr int kSources = 3;
  constexpr int kEach = 100;
  EventLoop loop(std::move(io));
  std::latch all_taken(kSources * kEach);
  const std::jthread other([&] {
    std::vector<std::shared_ptr<CountingSource>> sources;
    for (int i = 0; i < kSources; ++i) loop.serve(sources.emplace_back(std::make_shared<CountingSource>(all_taken)));
    for (int i = 0; i < kSources * kEach; ++i) EXPECT_EQ(write(sources[i % kSources]->pair.theirs.get(), "n", 1), 1);
    all_taken.wait();
    loop.stop();
  });
  loop.run();
}

INSTANTIATE_TEST_SUITE_P(Both, SocketIoTest, testing::Bool(),
                         [](const auto& info) { return info.param ? "ring" : "plain"; });

TEST(RestrictedRing, RefusesToOpenAFile) {
  const auto made = Ring::create(2, Ring::Use::one_thread);
  if (!made) GTEST_SKIP() << made.error().message;
  io_uring* const ring = (*made)->get();
  io_uring_prep_openat(io_uring_get_sqe(ring), AT_FDCWD, "/dev/null", O_RDONLY, 0);
  io_uring_cqe* done = nullptr;
  ASSERT_EQ(io_uring_submit_and_wait(ring, 1), 1);
  ASSERT_EQ(io_uring_peek_cqe(ring, &done), 0);
  EXPECT_EQ(done->res, -EACCES);
}

TEST(Workers, RunAsManyJobsAtOnceAsBlock) {
  constexpr int kJobs = 40;
  std::latch all_running(kJobs);
  std::atomic<int> finished = 0;
  {
    WorkerPool workers;
    for (int i = 0; i < kJobs; ++i) {
      workers.submit([&] {
        all_running.arrive_and_wait();
        ++finished;
      });
    }
  }
  EXPECT_EQ(finished, kJobs);
}

}  // namespace
}  // namespace omig::host
