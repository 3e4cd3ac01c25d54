// SPDX-License-Identifier: Apache-2.0
// The doors for this node's own users: homed.sock (one JSON line asked, JSON lines answered; docs/JSON.md) and
// announce.sock (libomig's constructor says that a process is there).
#pragma once

#include <map>
#include <memory>
#include <string>

#include "homed/api/turns.h"
#include "homed/cluster/members.h"
#include "homed/cluster/peers.h"
#include "homed/migrate/moves.h"
#include "homed/sched/starts.h"

namespace omig {

class Control {
 public:
  using Local = asio::local::stream_protocol;

  Control(Daemon& daemon, Moves& moves, Peers& peers, Members& members, Starts& starts);
  ~Control();

  void start();
  // To any JSON object. What takes long tells of its progress on `socket`.
  awaitable<Json> answer(Local::socket& socket, const Json& request, const Asker& asker);

 private:
  awaitable<void> listen();
  awaitable<void> serve(Local::socket socket);
  awaitable<void> hear_of_programs(milliseconds most);
  awaitable<Json> place(Local::socket& socket, const Json& request, const Asker& asker);
  awaitable<MoveResult> send_started(pid_t pid, std::string to, Asker asker, i64 give_up_ms);
  awaitable<void> keep_placement(pid_t pid, std::string to, Asker asker, i64 until_ms);
  void follow_lock(pid_t pid);
  awaitable<void> send_to_its_lock(pid_t pid, std::string node);
  awaitable<void> look_for(pid_t pid);
  bool is_strangers(pid_t pid, const Asker& asker) const;
  bool obeys(pid_t pid, const Asker& asker) const;
  Json ping();
  Json nodes();
  awaitable<Json> ps(const Asker& asker);
  Json processes(const std::map<pid_t, u64>& away, const Asker& asker);
  awaitable<std::map<pid_t, u64>> cpu_away();
  Json where(i32 pid);
  Json reasons(i32 pid, const Asker& asker);
  awaitable<Json> why(i32 pid, const Asker& asker);
  Json choose_policy(const Json& request, const Asker& asker);
  awaitable<void> hear_announcements();
  void hear_of(pid_t pid, uid_t uid);

  Daemon& d_;
  Moves& moves_;
  Peers& peers_;
  Members& members_;
  Starts& starts_;
  Local::acceptor acceptor_;
  asio::local::datagram_protocol::socket announcements_;
  struct User {
    std::shared_ptr<char> conversations, placed;  // a reference for each
  };
  User& user(uid_t uid);
  std::map<uid_t, User> users_;  // by answerable_user (bars.h), as the turns
  Turns turns_, dear_turns_, long_looks_, announcers_;
  asio::steady_timer announced_;  // cancelled at every announcement
};

}  // namespace omig
