// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <filesystem>
#include <fstream>
#include <thread>

#include "lib/link/peer.h"

namespace omig {
namespace {

struct Pair {
  Fd a, b;
  Pair() {
    int fds[2] = {-1, -1};
    EXPECT_EQ(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
    a.reset(fds[0]);
    b.reset(fds[1]);
  }
};

TEST(Endpoint, ParsesWhatItPrints) {
  const auto endpoint = Endpoint::parse("10.1.2.255:7946");
  ASSERT_TRUE(endpoint);
  EXPECT_EQ(endpoint->text(), "10.1.2.255:7946");
  for (const Endpoint& each : {*endpoint, Endpoint::parse("[fd00::2]:80").value()}) {
    const sockaddr_storage any = each.to_sockaddr();
    EXPECT_EQ(Endpoint::from_sockaddr(reinterpret_cast<const sockaddr&>(any)), each);
  }
  EXPECT_EQ(Endpoint::parse("fd00:0::2", 7).value().text(), "[fd00::2]:7");
  for (const char* text : {"[::1", "[::1]x", "[::1]:", "[]:1", "[1.2.3.4]:1", "fe80::1%lo", ":::"})
    EXPECT_FALSE(Endpoint::parse(text, 7)) << text;
  EXPECT_EQ(Endpoint::parse("1.2.3.4", 99)->port, 99);
}

TEST(Endpoint, RefusesEverythingElse) {
  for (const char* text : {"", "1.2.3", "1.2.3.4", "1.2.3.4:", "1.2.3.4:0", "1.2.3.256:1", "1.2.3.4:65536",
                           "1.2.3.4:1 ", "a.b.c.d:1", "1..2.3:4"})
    EXPECT_FALSE(Endpoint::parse(text)) << text;
}

std::optional<nlohmann::json> message_on(const Fd& fd) {
  return message_from([&](void* data, size_t bytes) { return read_exactly(fd.get(), data, bytes); }, kMaxMessageBytes);
}

TEST(Json, NotAByteMoreThanTheMessageIsRead) {
  Pair pair;
  const std::string frame = frame_json({{"op", "move"}});
  ASSERT_TRUE(write_all(pair.a.get(), frame.data(), frame.size()));
  ASSERT_TRUE(write_all(pair.a.get(), "image", 5));
  ASSERT_TRUE(message_on(pair.b));
  char rest[6] = {};
  EXPECT_EQ(recv(pair.b.get(), rest, sizeof(rest), MSG_DONTWAIT), 5);
  EXPECT_STREQ(rest, "image");
}

TEST(Json, LengthsAreLimited) {
  Pair pair;
  const u32 length = kMaxMessageBytes + 1;
  ASSERT_TRUE(write_all(pair.a.get(), &length, sizeof(length)));
  EXPECT_FALSE(message_on(pair.b));
  EXPECT_EQ(errno, EMSGSIZE);
  EXPECT_TRUE(frame_json(std::string(kMaxMessageBytes, 'x')).empty());
}

TEST(Json, MalformedTextIsRefused) {
  Pair pair;
  const u32 length = 3;
  ASSERT_TRUE(write_all(pair.a.get(), &length, sizeof(length)));
  ASSERT_TRUE(write_all(pair.a.get(), "{x}", 3));
  EXPECT_FALSE(message_on(pair.b));
  EXPECT_EQ(errno, EBADMSG);
}

// Copies are made by recursion.
TEST(Json, WhatIsNestedWithoutEndIsLeftOut) {
  const size_t depth = kMaxMessageBytes / 2 - 10;
  const std::string deep = std::string(depth, '[') + std::string(depth, ']');
  nlohmann::json copy = json_from(R"({"op":"move","x":)" + deep + "}");
  const nlohmann::json another = copy;
  EXPECT_EQ(another.value("op", ""), "move");
  EXPECT_LT(frame_json(another).size(), 200u);
  EXPECT_TRUE(json_from(deep.substr(0, depth)).is_discarded());
}

TEST(Json, BytesThatAreNotUtf8DoNotThrow) { EXPECT_FALSE(frame_json({{"command", "\xff\xfe"}}).empty()); }

TEST(Hex, ThereAndBack) {
  const u8 bytes[4] = {0, 15, 16, 255};
  EXPECT_EQ(hex_encode(bytes, 4), "000f10ff");
  u8 back[4] = {};
  EXPECT_TRUE(hex_decode("000f10ff", back, 4));
  EXPECT_EQ(back[3], 255);
  EXPECT_FALSE(hex_decode("000f10f", back, 4));
  EXPECT_FALSE(hex_decode("000f10fg", back, 4));
}

}  // namespace
}  // namespace omig
