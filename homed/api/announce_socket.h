// SPDX-License-Identifier: Apache-2.0
// Receives the datagram that libomig's constructor sends to announce.sock when a program starts. Examining a program
// costs about as much as running a trivial one, so that waits until it has computed for a while or somebody may ask.
#pragma once

#include <optional>
#include <vector>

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
  // Examines all programs that have announced themselves and still exist.
  void flush();
  // Only counts the runnable ones, which is much cheaper.
  void count_load();

 private:
  struct Announcer {
    pid_t pid = 0;
    uid_t uid = 0;
    bool operator==(const Announcer&) const = default;
  };

  awaitable<void> receive();
  bool read_batch();
  void set_polling(bool polls);
  awaitable<void> flush_when_due();
  void drop_ended();
  void handle(pid_t pid, uid_t uid);

  Daemon& d_;
  Starts& starts_;
  Placement& placement_;
  // The socket is in `polled_` during a stream of starts, so that they do not each wake homed.
  asio::local::datagram_protocol::socket socket_;
  Fd polled_;
  bool has_long_queue_ = false;
  int read_lately_ = 0;  // So many datagrams have come since flush_when_due() last looked.
  std::optional<SocketFile> file_;
  Turns rate_limit_;
  std::vector<Announcer> pending_;  // Parents come before their children.
  bool is_flush_planned_ = false;
};

}  // namespace omig::api
