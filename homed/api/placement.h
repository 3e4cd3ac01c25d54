// SPDX-License-Identifier: Apache-2.0
// Starts programs on the node that their user has chosen, with `omctl run -n NODE` or by locking a job to a node. An
// exec always happens at home, so each new program of such a process has to be sent after the previous one.
#pragma once

#include <map>
#include <memory>
#include <string>

#include "homed/api/operation_table.h"
#include "homed/migrate/moves.h"
#include "homed/sched/starts.h"

namespace omig::api {

class Placement {
 public:
  Placement(Daemon& daemon, Moves& moves, Starts& starts)
      : d_(daemon), moves_(moves), starts_(starts), announced_(daemon.io) {}

  // {"op":"place"}: the process is about to exec a program, and is moved as soon as that program has announced itself.
  awaitable<Json> place(const Request& request);
  // {"op":"start"}: the asker waits before its main function, until it is on the node "to" or that of its lock. With
  // "known", it waits for the policy's choice instead.
  awaitable<Json> start(const Request& request);
  // {"op":"launch"}: the process is executing a program that is placed early. Nobody waits for the answer.
  awaitable<Json> launch(const Request& request);

  // Ends the placement of a process that its user now asks to move. Its next exec would undo that move otherwise.
  void overrule(const Request& request);
  // Sends a process that has just announced itself to the node that its job is locked to, if there is one.
  void follow_lock(pid_t pid);
  // Tells the waiting placements that programs have announced themselves.
  void wake_waiters() { announced_.cancel(); }

 private:
  // This is what one call of place() has asked for.
  struct Wish {
    bool has_started = false;  // start() has been called since.
    bool is_overruled = false;
  };
  using WishPtr = std::shared_ptr<Wish>;

  std::optional<Json> refusal_of(pid_t pid, const std::string& to, const Asker& asker) const;
  awaitable<void> wait_for_announcement(milliseconds timeout);
  awaitable<MoveResult> move_new_program(pid_t pid, std::string to, Asker asker, i64 deadline_ms);
  awaitable<void> follow_execs(pid_t pid, std::string to, Asker asker, i64 deadline_ms, WishPtr wish);
  awaitable<void> move_to_locked_node(pid_t pid, std::string node);

  Daemon& d_;
  Moves& moves_;
  Starts& starts_;
  asio::steady_timer announced_;
  std::map<pid_t, WishPtr> wishes_;  // Only the latest wish for a process counts.
  // Each placement under way holds a reference to its user's entry, so use_count() is their number plus one.
  std::map<uid_t, std::shared_ptr<char>> under_way_;
};

}  // namespace omig::api
