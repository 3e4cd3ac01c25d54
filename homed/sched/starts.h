// SPDX-License-Identifier: Apache-2.0
// New programs: libomig's constructor announces each, and one that would have to share a CPU here goes at once to where
// one is free (lib/cluster/start.h), before its memory has built up. Only a program that is known to be worth it
// waits for that (known_programs.h); others run here while we ask.
//
// What each program did in earlier runs decides whether that is worth it; so every announced process is watched until
// it ends, or becomes another program.
#pragma once

#include <map>
#include <string>

#include "homed/migrate/moves.h"
#include "homed/sched/known_programs.h"
#include "lib/cluster/start.h"

namespace omig {

class Starts {
 public:
  Starts(Daemon& daemon, Moves& moves) : d_(daemon), moves_(moves) {}

  void announced(pid_t pid);
  // The process has announced itself and waits before its main function. Returns when it is where it is to run.
  awaitable<void> await_placement(pid_t pid);
  // Processes were looked at: what they do is noted for when they are gone.
  void observe();

 private:
  struct Run {
    std::string name;  // of the executable
    i64 began_ms = 0;
    bool observed = false;
    cluster::Program so_far;
    std::shared_ptr<asio::steady_timer> placed;  // It exists while the process is placed at once, and is then cancelled.
    u64 sleeps_at_home = 0, bytes_at_home = 0;
    u64 calls_away = 0, bytes_away = 0;
  };

  void note_cpu(pid_t pid);
  void note_calls(Run& run, const Process& p) const;
  void conclude(pid_t pid);
  void ended(pid_t pid);
  awaitable<void> watch(pid_t pid, asio::posix::stream_descriptor end);
  awaitable<void> place(pid_t pid, i64 began_ms, bool wait_a_while);
  // The process, if it still is what it was and may be placed.
  const Process* still(pid_t pid, i64 began_ms);
  cluster::StartView view_of(const Process& p, const cluster::Program* program);

  Daemon& d_;
  Moves& moves_;
  std::map<pid_t, Run> runs_;
  KnownPrograms known_{d_.config.state_dir};
  u32 placing_ = 0;
  u32 turn_ = 0;
};

}  // namespace omig
