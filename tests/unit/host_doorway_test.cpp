// SPDX-License-Identifier: Apache-2.0
// Whom a host's door lets in.
#include <gtest/gtest.h>
#include <sys/socket.h>

#include "homed/host/net/channel.h"

namespace omig::host {
namespace {

TEST(Doorway, ARecordedLinkIsNotLetInAgain) {
  constexpr milliseconds kLong{30'000};
  const Token token{7};
  Doorway door(token);
  wire::Hello hello{.pid = 4711, .tid = 4711, .extra_bytes = sizeof(wire::ThreadExtra)};
  fill_random(hello.nonce, sizeof hello.nonce);
  std::vector<u8> record;
  seals_of(token, hello, false)->to_host.seal(std::vector<u8>(hello.extra_bytes), &record, &hello);
  const auto play = [&] {
    int ends[2];
    EXPECT_EQ(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends), 0);
    door.admit(Fd(ends[0]), hello, record);
    return Fd(ends[1]);
  };
  const Fd deputy = play();
  EXPECT_TRUE(door.wait(wire::Role::thread, 4711, 4711, kLong));
  const Fd listener = play();
  char byte;
  EXPECT_FALSE(read_exactly(listener.get(), &byte, 1, kLong));  // until it is shown out
  EXPECT_FALSE(door.wait(wire::Role::thread, 4711, 4711, milliseconds(1)));
}

}  // namespace
}  // namespace omig::host
