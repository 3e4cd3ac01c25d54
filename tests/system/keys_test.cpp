// SPDX-License-Identifier: Apache-2.0
// Commands that are refused or fail leave a node's keys alone; those that replace keys say where the old ones are.
// Each node is a homed of its own on a loopback address, because a lab's nodes share a cluster from the start.
#include <fmt/format.h>
#include <gtest/gtest.h>
#include <unistd.h>

#include <map>
#include <memory>
#include <nlohmann/json.hpp>

#include "tests/system/membership.h"

namespace omig::test::keys {
namespace {

class LoneNode {
 public:
  // `host` is the last byte of the node's address. The other bytes keep concurrent test runs apart.
  LoneNode(int host, int id)
      : host_(host), address_(fmt::format("127.{}.{}.{}", 128 + getpid() / 256 % 127, getpid() % 256, host)) {
    start(id);
  }

  void start(int id) {
    homed_.reset();
    homed_ = std::make_unique<Child>(Command{.words = homed_words(id)}, fresh_directory("keys-homed"));
    EXPECT_TRUE(wait_until([&] { return omctl({"cluster", "status"}).succeeded(); })) << homed_->outcome().err;
  }
  Outcome start_expecting_failure() {
    homed_.reset();
    return run({.words = homed_words(host_)});
  }

  Outcome omctl(std::vector<std::string> words) const {
    words.insert(words.begin(), omctl_path());
    return run({.words = words, .environment = {{"OMIG_DIR", dir_}}});
  }
  nlohmann::json ask(std::vector<std::string> words) const {
    words.emplace_back("--json");
    return nlohmann::json::parse(omctl(words).out);
  }
  std::string invite() const { return ask({"cluster", "invite"}).at("token"); }

  // The keys on disk, and who the running homed says it is.
  std::vector<std::string> keys() const {
    return {read_file(dir_ / "identity.pem"), read_file(dir_ / "authority.pem"), read_file(dir_ / "revoked.json"),
            omctl({"cluster", "status", "--json"}).out};
  }
  const fs::path& dir() const { return dir_; }
  const std::string& address() const { return address_; }

 private:
  std::vector<std::string> homed_words(int id) const {
    return {homed_path(),  "--foreground",     "--state-dir", dir_,     "--name",  fmt::format("node{}", host_),
            "--id",        std::to_string(id), "--listen",    address_, "--speed", "1",
            "--no-balance"};
  }

  int host_;
  std::string address_;
  fs::path dir_ = fresh_directory("keys");
  std::unique_ptr<Child> homed_;
};

const std::string kSomeFingerprint(32, 'a');

void expect_refusal(const LoneNode& node, const std::vector<std::string>& words, const std::string& reason) {
  const auto before = node.keys();
  const Outcome outcome = node.omctl(words);
  EXPECT_FALSE(outcome.succeeded()) << words[0];
  EXPECT_TRUE(contains(outcome.err, reason)) << outcome.err;
  EXPECT_EQ(node.keys(), before) << words[0];
}

TEST(Keys, ANodesOwnTokenIsRefusedAndRemainsValid) {
  const LoneNode founder(1, 1);
  const std::string token = founder.invite();
  expect_refusal(founder, {"join", token}, "is this node itself");
  const LoneNode other(2, 2);
  const Outcome joined = other.omctl({"join", token});
  EXPECT_TRUE(joined.succeeded()) << joined.err;
}

TEST(Keys, AJoinThatIsRefusedAfterEnrollingCanBeCompletedByAddress) {
  const LoneNode founder(1, 1);
  LoneNode other(2, 1);
  ASSERT_TRUE(founder.omctl({"cluster", "revoke", kSomeFingerprint}).succeeded());
  ASSERT_TRUE(other.omctl({"cluster", "revoke", std::string(32, 'b')}).succeeded());
  const auto old_keys = other.keys();
  expect_refusal(other, {"join", founder.invite()}, "is already taken");
  other.start(2);
  EXPECT_EQ(other.keys(), old_keys);

  const fs::path backup = other.ask({"join", founder.address()}).at("replaced_keys").get<std::string>();
  EXPECT_EQ(read_file(backup / "identity.pem"), old_keys[0]);
  EXPECT_EQ(read_file(backup / "authority.pem"), old_keys[1]);
  EXPECT_EQ(read_file(backup / "revoked.json"), old_keys[2]);
  other.start(2);
  const auto status = other.ask({"cluster", "status"});
  EXPECT_EQ(status.at("cluster"), founder.ask({"cluster", "status"}).at("cluster"));
  EXPECT_EQ(status.at("revoked"), nlohmann::json::array({kSomeFingerprint}));
}

// A directory under a file's staging name makes its write fail, as a full disk would.
TEST(Keys, CommandsThatCannotWriteChangeNoKey) {
  const LoneNode founder(1, 1);
  const LoneNode other(2, 2);
  const fs::path map = fresh_directory("keys-map") / "cluster.map";
  std::ofstream(map) << fmt::format("2 {} 1\n", other.address());
  const std::multimap<std::string, std::vector<std::string>> commands{
      {"pending-identity.pem", {"join", founder.invite()}},
      {"identity.pem", {"join", founder.invite()}},
      {"membership.json", {"join", founder.invite()}},
      {"identity.pem", {"cluster", "init"}},
      {"authority.pem", {"cluster", "init"}},
      {"revoked.json", {"cluster", "revoke", kSomeFingerprint}},
      {"membership.json", {"map", "load", map}},
      {"membership.json", {"leave"}}};
  for (const auto& [file, words] : commands) {
    const fs::path obstacle = other.dir() / (file + ".new");
    fs::create_directory(obstacle);
    expect_refusal(other, words, (other.dir() / file).string());
    fs::remove(obstacle);
  }
}

TEST(Keys, TheUserIsToldWhereReplacedKeysAre) {
  const LoneNode founder(1, 1);
  const LoneNode other(2, 2);
  for (const std::vector<std::string>& words :
       {std::vector<std::string>{"cluster", "init"}, std::vector<std::string>{"join", founder.invite()}}) {
    const std::string authority = read_file(other.dir() / "authority.pem");
    const Outcome outcome = other.omctl(words);
    ASSERT_TRUE(outcome.succeeded()) << outcome.err;
    const size_t begin = outcome.err.find('/');
    ASSERT_NE(begin, std::string::npos) << outcome.err;
    const fs::path backup = outcome.err.substr(begin, outcome.err.find('\n', begin) - begin);
    EXPECT_EQ(read_file(backup / "authority.pem"), authority) << outcome.err;
  }
}

TEST(Keys, HomedDoesNotFoundAClusterOverAnAuthority) {
  LoneNode founder(1, 1);
  const std::string authority = read_file(founder.dir() / "authority.pem");
  fs::remove(founder.dir() / "identity.pem");
  const Outcome outcome = founder.start_expecting_failure();
  EXPECT_EQ(outcome.describe(), "exit 1");
  EXPECT_TRUE(contains(outcome.err, "restore identity.pem")) << outcome.err;
  EXPECT_EQ(read_file(founder.dir() / "authority.pem"), authority);
}

}  // namespace
}  // namespace omig::test::keys
