// SPDX-License-Identifier: Apache-2.0
// With MSG_TRUNC, `recvmsg` discards the bytes of a TCP stream and leaves its buffer alone.
#include <netinet/in.h>
#include <sys/socket.h>

#include <array>

#include "tests/programs/program.h"

int main() {
  const int listener = socket(AF_INET, SOCK_STREAM, 0), client = socket(AF_INET, SOCK_STREAM, 0);
  sockaddr_in address{AF_INET, 0, {htonl(INADDR_LOOPBACK)}, {}};
  socklen_t length = sizeof address;
  CHECK_EQ(bind(listener, reinterpret_cast<sockaddr*>(&address), length), 0);
  CHECK_EQ(listen(listener, 1), 0);
  CHECK_EQ(getsockname(listener, reinterpret_cast<sockaddr*>(&address), &length), 0);
  CHECK_EQ(connect(client, reinterpret_cast<sockaddr*>(&address), length), 0);
  const int server = accept(listener, nullptr, nullptr);
  for (int round = 0; round < 3; ++round) {
    ready_and_wait();
    write_all(client, "gone", 4);
    std::array<char, 5> text{"kept"};
    iovec buffer{text.data(), 4};
    msghdr message{};
    message.msg_iov = &buffer;
    message.msg_iovlen = 1;
    CHECK_EQ(recvmsg(server, &message, MSG_TRUNC), 4);
    CHECK_EQ(strcmp(text.data(), "kept"), 0);
  }
  return 0;
}
