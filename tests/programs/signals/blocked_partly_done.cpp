// SPDX-License-Identifier: Apache-2.0
// A handler ends a partly done transfer with the count so far, even under SA_RESTART.
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <array>

#include "tests/programs/program.h"

namespace {

std::array<char, 900'000> bytes;

template <typename Call>
ssize_t interrupted(const Call& call) {
  // The signal is repeated, because one that comes before the call has begun does not end it.
  const pid_t sender = after_go([] {
    const pid_t parent = getppid();
    while (kill(parent, SIGUSR1) == 0) usleep(100'000);
  });
  announce("blocked");
  const ssize_t done = call();
  kill(sender, SIGKILL);
  EXPECT_END(sender, -SIGKILL);
  return done;
}

void expect_unread(int fd, ssize_t count) {
  int unread = 0;
  CHECK_EQ(ioctl(fd, FIONREAD, &unread), 0);
  CHECK_EQ(unread, count);
}

}  // namespace

int main() {
  on_signal(SIGUSR1, +[](int /*signal*/) {}, SA_RESTART);
  // Among faults, the rounds end at different points of the cycle of moves.
  for (int round = 0; round < 3; ++round) {
    std::array<int, 2> ends{};
    CHECK_EQ(pipe(ends.data()), 0);
    expect_unread(ends[0], interrupted([&] { return write(ends[1], bytes.data(), bytes.size()); }));
    CHECK_EQ(socketpair(AF_UNIX, SOCK_STREAM, 0, ends.data()), 0);
    const int room = 65536;
    CHECK_EQ(setsockopt(ends[1], SOL_SOCKET, SO_SNDBUF, &room, sizeof room), 0);
    const ssize_t sent = interrupted([&] { return send(ends[1], bytes.data(), bytes.size(), 0); });
    expect_unread(ends[0], sent);
    CHECK_EQ(interrupted([&] { return recv(ends[0], bytes.data(), bytes.size(), MSG_WAITALL); }), sent);
  }
  return 0;
}
