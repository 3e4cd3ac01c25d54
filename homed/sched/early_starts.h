// SPDX-License-Identifier: Apache-2.0
// Programs that are placed *early*, before their dynamic loader has relocated them. For a compiler on LLVM that takes
// home some 20 ms and writes 10 MB, which the move would then have to carry.
//
// libomig.so does not run yet in such a program. So the process that executes it tells homed, and the user's mover
// keeps it stopped until it has a place.
#pragma once

#include <map>
#include <set>
#include <string>

#include "homed/migrate/moves.h"
#include "homed/sched/known_programs.h"

namespace omig {

class EarlyStarts {
 public:
  explicit EarlyStarts(Daemon& daemon) : d_(daemon) {}

  // The process is about to execute a program, or has just done so. Returns true once it is loading a listed one.
  awaitable<bool> await_loader(pid_t pid);
  // Enters such a process among the daemon's. Returns false if it has to be left to its constructor.
  bool adopt(pid_t pid);
  void hold(pid_t pid) { tell_mover("hold", pid); }
  void release(pid_t pid) { tell_mover("release", pid); }

  // A program has been moved while it waited before its main function.
  void note_move_after_loader(const std::string& name, const std::string& executable, const MoveResult& result);
  // It could not leave in its loader, or a library's constructor has made a call that needs home. That may recur.
  void note_failure(const std::string& name);
  void remove(const std::string& name, const std::string& executable) { listed_.remove_if_added_for(name, executable); }

 private:
  void tell_mover(const char* op, pid_t pid);

  Daemon& d_;
  KnownPrograms listed_{d_.config.state_dir + "/early/"};
  std::map<std::string, i64> barred_until_ms_;
  std::set<pid_t> awaited_;
};

}  // namespace omig
