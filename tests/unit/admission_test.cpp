// SPDX-License-Identifier: Apache-2.0
// What members may claim about a process of this node.
#include "homed/cluster/admission.h"

#include <gtest/gtest.h>

#include "homed/lending/lender.h"
#include "tests/unit/temporary_directory.h"

namespace omig {
namespace {

// The node blocks guests. One of its processes runs on node2, and node3 is a member too.
class AdmissionTest : public testing::Test {
 protected:
  static constexpr pid_t kPid = 1 << 22;  // No real process has this number.

  void SetUp() override {
    d.settings.block = true;
    for (const u32 id : {2, 3}) {
      cluster::NodeEntry entry;
      entry.id = id;
      entry.name = fmt::format("node{}", id);
      entry.identity = "key of " + entry.name;
      ASSERT_TRUE(d.window.merge(entry, 0, now_ms()));
    }
    Process& process = d.processes.all()[kPid];
    process.pid = kPid;
    process.where = Where::away;
    process.node = "node2";
    process.uid = geteuid();
  }

  Config configuration() const {
    Config config;
    config.state_dir = config.kept_dir = directory / ".";
    config.name = "node1";
    config.id = 1;
    return config;
  }

  bool admits_from(const std::string& asker) {
    const Json request{{"home", "node1"}, {"pid", kPid}, {"version", wire::kVersion}};
    return !why_not_admitted(d, cluster::Form::alone, asker, request);
  }

  bool answers_wish_of(const std::string& asker) {
    const Json request{{"pid", kPid}, {"uid", geteuid()}};
    return field(d.peer_operations.at("borrow")({nullptr, asker}, request), "ok", true);
  }

  test::TemporaryDirectory directory;
  asio::io_context io;
  Daemon d{io, configuration(), Credentials(directory / ".", "node1")};
  Moves moves{d};
  lending::Lender lender{d, moves};
};

TEST_F(AdmissionTest, ABorrowerPassesTheBlockOnlyFromHomeOrFromWhereItRuns) {
  d.hooks.borrows = [](pid_t pid) { return pid == kPid; };
  EXPECT_TRUE(admits_from(d.credentials.fingerprint()));
  EXPECT_TRUE(admits_from("key of node2"));
  EXPECT_FALSE(admits_from("key of node3"));
}

TEST(DigestSecret, DiffersByHomeAndUserAndOutlastsARestart) {
  const test::TemporaryDirectory home, other;
  const std::string secret = Credentials(home / ".", "node1").digest_secret(1000);
  const Credentials restarted(home / ".", "node1");
  EXPECT_EQ(restarted.digest_secret(1000), secret);
  EXPECT_NE(restarted.digest_secret(1001), secret);
  EXPECT_NE(Credentials(other / ".", "node1").digest_secret(1000), secret);
}

TEST_F(AdmissionTest, AProcessThatBorrowsNothingIsBlockedLikeAnyGuest) {
  EXPECT_FALSE(admits_from("key of node2"));
  d.settings.block = false;
  EXPECT_TRUE(admits_from("key of node2"));
}

TEST_F(AdmissionTest, OnlyTheNodeWhereAProcessRunsMayBorrowForIt) {
  EXPECT_TRUE(answers_wish_of("key of node2"));
  EXPECT_FALSE(answers_wish_of("key of node3"));
}

}  // namespace
}  // namespace omig
