// SPDX-License-Identifier: Apache-2.0
// Whom a host's door lets in.
#include <gtest/gtest.h>

#include "homed/host/net/channel.h"

namespace omig::host {
namespace {

TEST(Doorway, ARecordedLinkIsNotLetInAgain) {
  constexpr milliseconds kLong{30'000};
  const Token token{7};
  static Doorway& door = *new Doorway({127, 0, 0, 1}, token, {});  // as in a host, its threads outlive all
  wire::Hello hello{.pid = 4711, .tid = 4711, .extra_bytes = sizeof(wire::ThreadExtra)};
  fill_random(hello.nonce, sizeof hello.nonce);
  std::vector<u8> record;
  seals_of(token, hello, false)->to_host.seal(std::vector<u8>(hello.extra_bytes), &record, &hello);
  const auto play = [&] {
    std::string error;
    Fd fd = connect_tcp({{127, 0, 0, 1}, door.port()}, kLong, &error);
    EXPECT_TRUE(write_all(fd.get(), &hello, sizeof hello) && write_all(fd.get(), record.data(), record.size()))
        << error;
    return fd;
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
