// SPDX-License-Identifier: Apache-2.0
// A conversation behaves the same through an io_uring and through plain system calls.
#include <gtest/gtest.h>
#include <poll.h>

#include <numeric>

#include "lib/os/ring.h"
#include "tests/unit/conversations.h"

namespace omig {
namespace {

class ConversationIo : public testing::TestWithParam<bool> {
 protected:
  void SetUp() override {
    ASSERT_TRUE(ends_.caller && ends_.answerer);
    if (!GetParam()) return;
    ring_ = rings_.borrow();
    if (!ring_) GTEST_SKIP() << "this kernel forbids io_uring";
    ends_.caller.use_ring(ring_);
    ends_.answerer.use_ring(rings_.borrow());
  }

  RingPool rings_{2};
  std::shared_ptr<Ring> ring_;  // The caller's.
  test::ConversationPair ends_;
};

TEST_P(ConversationIo, CarriesMoreThanTheSocketsHold) {
  std::vector<u32> sent(8 << 20);
  std::vector<u32> received(sent.size());
  std::iota(sent.begin(), sent.end(), 0);
  auto written = std::async(std::launch::async, [&] { return ends_.caller.write(sent.data(), sent.size() * 4); });
  EXPECT_TRUE(ends_.answerer.read(received.data(), received.size() * 4));
  EXPECT_TRUE(written.get());
  EXPECT_TRUE(sent == received);
}

TEST_P(ConversationIo, AReadThatTimesOutLosesNothing) {
  char byte = 0;
  EXPECT_FALSE(ends_.caller.read(&byte, 1, milliseconds(20)));
  EXPECT_EQ(errno, ETIMEDOUT);
  ASSERT_TRUE(ends_.answerer.write("x", 1));
  pollfd input{ends_.caller.fd(), POLLIN, 0};
  EXPECT_EQ(poll(&input, 1, 10'000), 1) << "no receive may still be in flight";
  EXPECT_TRUE(ends_.caller.read(&byte, 1, milliseconds(0)));
  EXPECT_EQ(byte, 'x');
}

TEST_P(ConversationIo, AWriteThatNobodyReadsTimesOut) {
  const std::vector<char> bytes(64 << 20);
  EXPECT_FALSE(ends_.caller.write(bytes.data(), bytes.size(), milliseconds(200)));
  EXPECT_EQ(errno, ETIMEDOUT);
}

TEST_P(ConversationIo, TheLastMessageComesBeforeTheEnd) {
  ASSERT_TRUE(ends_.answerer.send({{"last", true}}));
  ends_.answerer.end();
  EXPECT_EQ(ends_.caller.receive(), (nlohmann::json{{"last", true}}));
  EXPECT_FALSE(ends_.caller.receive());
  EXPECT_EQ(errno, 0);
}

// The receiver of a page stream relies on this to find the stream's end.
TEST_P(ConversationIo, AReadNeverJoinsTwoWrites) {
  ASSERT_TRUE(ends_.caller.write("one", 3) && ends_.caller.write("two", 3));
  std::array<char, 16> bytes{};
  EXPECT_EQ(ends_.answerer.read_some(bytes.data(), bytes.size()), 3u);
}

TEST_P(ConversationIo, OneSubmissionSendsManyRecords) {
  if (!ring_) return;
  const std::vector<char> eight_records(128 << 10);
  const int room = 1 << 20;
  setsockopt(ends_.caller.fd(), SOL_SOCKET, SO_SNDBUF, &room, sizeof room);
  const unsigned before = *ring_->get()->sq.khead;
  ASSERT_TRUE(ends_.caller.write(eight_records.data(), eight_records.size()));
  EXPECT_EQ(*ring_->get()->sq.khead - before, 2u) << "one send and its time-out";
  ends_.caller.use_ring(nullptr);
  EXPECT_EQ(ring_.use_count(), 1);
  EXPECT_TRUE(ends_.caller.write("x", 1));
}

INSTANTIATE_TEST_SUITE_P(Both, ConversationIo, testing::Bool(),
                         [](const auto& info) { return info.param ? "ring" : "plain"; });

}  // namespace
}  // namespace omig
