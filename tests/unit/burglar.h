// SPDX-License-Identifier: Apache-2.0
// What host_cell_test.cpp gives burglar.cpp.
#pragma once

#include <netinet/in.h>
#include <sys/un.h>

#include "homed/host/sandbox/cell_fds.h"

namespace omig::test {

// Its descriptors. The last three are as if a host had left them in the cell by mistake.
enum BurglarFd {
  kTips = host::kCellFiles,  // a file with Tips
  kLoot,                     // a word for each thing that it has got
  kLeakedDirectory,          // with the file "secret"
  kLeakedUnixSocket,         // of the node's network, not connected
  kLeakedTcpSocket,
};
inline constexpr int kForgottenFds[] = {50, 300};  // open in the host, without O_CLOEXEC
inline constexpr int kOwnersTimerSlack_ns = 123'456;
inline constexpr const char* kSecretVariable = "OMIG_TEST_SECRET";

// Where everything is.
struct Tips {
  pid_t owner = 0;  // who has the same Tips at the same address
  const Tips* owners_tips = nullptr;
  char file[108] = {};
  sockaddr_un named{}, abstract{};
  sockaddr_in tcp{};
  int shared_memory = -1;  // System V
  long key = -1;           // in the session's keyring
};

}  // namespace omig::test
