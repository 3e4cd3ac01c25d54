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
#include "homed/sched/early_starts.h"
#include "homed/sched/known_programs.h"
#include "homed/sched/programs_file.h"
#include "lib/cluster/stagger.h"
#include "lib/cluster/start.h"
#include "lib/cluster/usual_demand.h"

namespace omig {

class Starts {
 public:
  Starts(Daemon& daemon, Moves& moves) : d_(daemon), moves_(moves) {}

  // This is how far a new program is known to be. libomig.so runs only after the loader, and says nothing away.
  enum class Stage : u8 { unknown, loading, held_in_loader, before_main };

  // The process has announced itself, or ChildWatch has found it. Returns true if a place is sought for it.
  bool begin_run(pid_t pid, Stage stage = Stage::unknown);
  // The process is executing a program that may be worth placing before its loader.
  awaitable<void> begin_early(pid_t pid);
  // The process has announced itself. Returns true if that is only the run which has begun early.
  bool ends_early_loader(pid_t pid);
  // The process has announced itself and waits before its main function. Returns when it is where it is to run.
  awaitable<void> await_placement(pid_t pid);
  // Processes were looked at: what they do is noted for when they are gone.
  void observe();
  // The ledger of such a process is read once more when its end is noticed.
  bool is_watching(pid_t pid) const { return runs_.contains(pid); }
  void save_programs() { file_.save(); }

 private:
  struct Run {
    std::string name;  // of the executable
    i64 began_ms = 0;
    bool observed = false;
    cluster::Program so_far;
    std::shared_ptr<asio::steady_timer> placed;  // It exists while the process is placed at once, and is then cancelled.
    uid_t uid = 0;
    u32 node = 0;       // This is where it was last seen, or 0 at home.
    double demand = 1;  // It was placed with this.
    double cpu_ms_before_moves = 0;
    double moves_cost_ms = 0;   // This is the process' own figure, which an exec or a scan may take with it.
    u64 earlier_visits_ns = 0;  // It had used so much CPU time away when it was last seen to have left a node.
    cluster::UsualDemand usual_demand;
    std::string variant;  // It gets this name if it turns out to be unlike its program's other runs.
    std::string known_as;  // This is its name for KnownPrograms, or empty if it cannot wait before its main function.
    std::string executable;
    Stage stage = Stage::unknown;
    // An exec keeps the process' CPU clock and its ledger. So much of them belongs to the programs before this one.
    double earlier_cpu_ms = 0;
    size_t earlier_records = 0;

    // Returns the `earlier_cpu_ms` of the program that this one has executed.
    double cpu_ms_at_exec(pid_t pid) const;
    bool is_loading() const { return stage == Stage::loading || stage == Stage::held_in_loader; }
  };
  // One of our processes has ended on a node, which that node's entry may not tell yet.
  struct End {
    u32 node = 0;
    double demand = 0;
    i64 at_ms = 0;
  };
  // What the search for one process' place has found so far.
  struct Search {
    std::vector<u32> asked, failed;
    double waited_s = 0;
    u32 last_offers = 0;
  };

  void note_cpu(pid_t pid);
  void conclude(pid_t pid);
  void ended(pid_t pid);
  awaitable<void> watch(pid_t pid, asio::posix::stream_descriptor end);
  void hold_in_loader(pid_t pid);
  void end_placing(pid_t pid, i64 began_ms);
  void restore_demand(pid_t pid);
  // `before` is the run as it was when its move began.
  void review_stage(pid_t pid, const Run& before, const MoveResult& result);
  awaitable<void> place(pid_t pid, i64 began_ms, bool wait_a_while);
  // The process, if it still is what it was and may be placed.
  const Process* still(pid_t pid, i64 began_ms);
  cluster::NodeLoad load_of(const cluster::Seen& node);
  cluster::StartView view_of(const Process& p, const Search& search);
  // Returns how long the process is to wait before this step. With 0 it counts as started.
  milliseconds claim_start(pid_t pid, const cluster::StartView& view, const cluster::StartStep& step);
  // The wait ends early if another program's head start does.
  awaitable<void> hold(pid_t pid, milliseconds wait);
  // Returns true if the search is over.
  awaitable<bool> offer(cluster::MoveDecision move, cluster::NodeLoad home, i64 began_ms, Search* search);

  Daemon& d_;
  Moves& moves_;
  std::map<pid_t, Run> runs_;
  KnownPrograms known_{d_.config.state_dir + "/known/"};
  EarlyStarts early_{d_};
  ProgramsFile file_{d_.config.kept_dir, d_.programs};
  std::vector<End> ends_;
  std::map<pid_t, cluster::MoveDecision> offers_;  // These have not been answered yet.
  cluster::Stagger stagger_;
  std::map<pid_t, std::shared_ptr<asio::steady_timer>> held_;
  u32 placing_ = 0;  // This includes those that are held.
  u32 turn_ = 0;
};

}  // namespace omig
