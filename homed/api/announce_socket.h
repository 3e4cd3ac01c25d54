// SPDX-License-Identifier: Apache-2.0
// Receives the datagram that libomig's constructor sends to announce.sock when a program starts.
#pragma once

#include <optional>

#include "homed/api/placement.h"
#include "homed/api/socket_file.h"
#include "homed/api/turns.h"
#include "homed/sched/starts.h"

namespace omig::api {

class AnnounceSocket {
 public:
  AnnounceSocket(Daemon& daemon, Starts& starts, Placement& placement)
      : d_(daemon), starts_(starts), placement_(placement), socket_(daemon.io) {}

  void start();

 private:
  awaitable<void> receive();
  void handle(pid_t pid, uid_t uid);

  Daemon& d_;
  Starts& starts_;
  Placement& placement_;
  asio::local::datagram_protocol::socket socket_;
  std::optional<SocketFile> file_;
  Turns rate_limit_;
};

}  // namespace omig::api
