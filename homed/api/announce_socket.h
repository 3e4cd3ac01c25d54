// SPDX-License-Identifier: Apache-2.0
// Receives the datagram that libomig's constructor sends to announce.sock when a program starts. Examining a program
// costs about as much as running a trivial one, so that waits until it has computed for a while or somebody may ask.
// During churn the socket is *muted*: most programs then send nothing, and homed finds them by their pids.
#pragma once

#include <map>
#include <optional>
#include <vector>

#include "homed/api/placement.h"
#include "homed/api/socket_file.h"
#include "homed/api/turns.h"
#include "homed/process/silent_starts.h"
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
  void mute();
  void unmute();
  // Returns true if a program that has not announced itself should be examined now.
  bool poll_silent_starts();
  awaitable<void> flush_when_due();
  void drop_ended();
  void handle(pid_t pid, uid_t uid);
  void handle_unannounced(pid_t pid);

  Daemon& d_;
  Starts& starts_;
  Placement& placement_;
  asio::local::datagram_protocol::socket socket_;
  std::optional<SilentStarts> silent_;  // It exists while the socket is muted.
  i64 muted_ms_ = 0;
  std::map<pid_t, i64> found_ms_;  // These were examined without an announcement, which may be on its way.
  int read_lately_ = 0;            // So many datagrams have come since flush_when_due() last looked.
  std::optional<SocketFile> file_;
  Turns rate_limit_;
  std::vector<Announcer> pending_;  // Parents come before their children.
  bool is_flush_planned_ = false;
};

}  // namespace omig::api
