// SPDX-License-Identifier: Apache-2.0
// A blocking transfer ends early only for a handler in its own thread. `python3 -u` would lose output without an error.
#include <sys/socket.h>
#include <sys/uio.h>

#include <array>

#include "tests/programs/waits.h"

namespace {

constexpr size_t kPieceBytes = 16'384, kPieces = 48;
std::array<char, kPieces * kPieceBytes> bytes, received;
std::array<int, 2> handled;

// The peer sends the signal before each piece that it moves, and waits for its handler if there is one.
template <typename Peer, typename Call>
void expect_whole(int signal, const Peer& move_piece, const Call& call) {
  std::array<int, 2> start{};
  CHECK_EQ(pipe(start.data()), 0);
  const pid_t peer = child([&] {
    char byte = 0;
    // Both threads change their masks as the second begins, which could give it the signal.
    for (int threads = 0; threads < 2; ++threads) read_all(start[0], &byte, 1);
    for (size_t piece = 0; piece < kPieces; ++piece) {
      CHECK_EQ(kill(getppid(), signal), 0);
      if (signal == SIGUSR1) read_all(handled[0], &byte, 1);
      move_piece(piece * kPieceBytes);
    }
    return 0;
  });
  const pthread_t worker = thread([&] {
    write_all(start[1], "x", 1);
    CHECK_EQ(call(), bytes.size());
  });
  write_all(start[1], "x", 1);
  join(worker);
  EXPECT_END(peer, 0);
}

void check_transfers(int signal) {
  std::array<int, 2> ends{};
  const auto take = [&](size_t at) {
    read_all(ends[0], received.data(), kPieceBytes);
    CHECK_EQ(memcmp(received.data(), &bytes.at(at), kPieceBytes), 0);
  };
  CHECK_EQ(pipe(ends.data()), 0);
  expect_whole(signal, take, [&] { return write(ends[1], bytes.data(), bytes.size()); });
  const std::array<iovec, 2> parts{{{bytes.data(), 1000}, {&bytes[1000], bytes.size() - 1000}}};
  expect_whole(signal, take, [&] { return writev(ends[1], parts.data(), parts.size()); });
  CHECK_EQ(socketpair(AF_UNIX, SOCK_STREAM, 0, ends.data()), 0);
  expect_whole(
      signal, [&](size_t at) { write_all(ends[1], &bytes.at(at), kPieceBytes); },
      [&] { return recv(ends[0], received.data(), received.size(), MSG_WAITALL); });
  CHECK(received == bytes);
  iovec buffer{received.data(), received.size()};
  msghdr message{};
  message.msg_iov = &buffer;
  message.msg_iovlen = 1;
  expect_whole(
      signal, [&](size_t at) { write_all(ends[1], &bytes.at(at), kPieceBytes); },
      [&] { return recvmsg(ends[0], &message, MSG_WAITALL); });
}

}  // namespace

int main() {
  fill(bytes.data(), bytes.size(), 1);
  CHECK_EQ(pipe(handled.data()), 0);
  on_signal(SIGUSR1, +[](int /*signal*/) { write_all(handled[1], "x", 1); }, SA_RESTART | SA_NODEFER);
  thread([] {
    sigset_t all;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, nullptr);
    pause();
  });
  for (const int signal : {SIGWINCH, SIGUSR1, SIGCONT}) {
    ready_and_wait();
    check_transfers(signal);
  }
  return 0;
}
