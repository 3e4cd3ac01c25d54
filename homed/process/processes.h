// SPDX-License-Identifier: Apache-2.0
// The programs of this node that could move: found by announcement and by scanning /proc, sampled a few times a second.
// Only their pids and jobs are remembered across a restart of homed. Where a process is stands in its anchor.
//
// A process whose CPU clock stands still has not run, so /proc is not read for it and it costs next to nothing. Some
// things change all the same: its priority, signals pending for one thread, its terminal's foreground group. For those
// each scan gives a fixed number of idle processes a turn.
#pragma once

#include <sys/types.h>

#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "homed/process/churn.h"
#include "homed/process/onlooker.h"
#include "homed/process/pid_scanner.h"
#include "homed/process/preemptions.h"
#include "homed/process/proc.h"
#include "homed/process/stay.h"
#include "homed/process/sharing_programs.h"
#include "homed/process/stored_processes.h"
#include "lib/base/usage_limits.h"
#include "lib/cluster/job.h"
#include "lib/cluster/load.h"
#include "lib/cluster/memory.h"
#include "lib/cluster/phases.h"
#include "lib/cluster/statistics.h"
#include "lib/link/peer.h"

namespace omig {

// What a process' standard input and output say about how often it would wait for home.
enum class StreamUse : u8 {
  none,
  stage,       // It reads from a pipe or a socket, or seems to write much to one.
  busy_stage,  // It seems to read one all the time, or to write as often to the next stage of a pipeline.
};

struct Process {
  pid_t pid = 0;
  u64 start_ticks = 0;
  std::array<u64, 3> layout{};  // An exec changes this.
  std::string program;  // its executable, if its run is watched
  std::string variant;  // This also tells command lines apart (run_names.h). It may be empty.
  i64 discounted_ms = 0;  // So much of its age says nothing of how long it will stay busy.
  uid_t uid = 0;
  uid_t answerable = kNoUser;  // bars.h
  char state = '?';
  u32 threads = 1;
  u64 rss_bytes = 0;
  cluster::GrowthMeter growth;
  u64 cpu_ms = 0;  // used at home; while away: by the deputy
  u64 listed_cpu_ms = 0;  // A host has last reported this total.
  u64 age_ms = 0;
  cluster::DemandMeter meter;
  cluster::Job job;      // as its parent's, until somebody says otherwise
  std::string job_said;  // in its environment, as last read
  cluster::DecayingSum call_sum, byte_sum, cpu_sum, sleep_sum;
  cluster::PhaseDetector phases;
  struct {
    double system_s = 0;
    u64 faults = 0;
    u32 children = 0;
  } in_phases;  // `phases` has been told of these.
  bool foreground = false;  // of its terminal
  bool leads_group = false;
  i64 asleep_ms = 0;       // our clock, when it was last seen with nothing to do
  bool is_fork = false;    // It still runs the program of the process that has forked it.
  u32 children = 0;        // It has had at least so many since its last exec.
  u32 reapings = 0;        // So many samples have shown that it has waited for a child.
  u64 reaped_faults = 0;
  pid_t parent_pid = 0;
  std::string name;             // This is the kernel's, which tells one script of an interpreter from another.
  std::optional<u64> sleeps;    // Of its first thread, if the last sample found that runnable at home.
  std::optional<u64> sleeps_summed;  // `sleep_sum` has them up to here, if it has one thread and has not moved since.
  bool is_steady = false;       // That thread has not slept between the last two samples.
  ClientPreemptions preemptions;
  StreamUse stream_use = StreamUse::none;
  i64 plain_input_until_ms = 0;  // Until then its standard input is taken to be no stream.
  std::string command;           // Processes::command_of() keeps it until the following time.
  i64 command_until_ms = 0;
  bool is_worker = false;       // It has siblings of its name, and one of them all has computed steadily.
  i64 forked_ms = 0;       // Our clock when its latest child was found.
  double calls_per_s = 0;  // at home reads and writes only, what /proc/PID/io counts; away: forwarded ones
  u64 calls = 0;
  double bytes_per_s = 0;  // read and written
  double cpu_per_s = 1;    // CPU seconds a second; while away it is taken to have a CPU
  double recent_cpus = 0;  // It has got so much at home in about the last second.
  double share_to_disk = 0;       // See Transfers.
  double system_calls_per_s = 0;  // Its system time stands for these (system_time.h).
  u64 bytes = 0;
  bool recount = false;                   // it moved: another counter of calls from here on
  i64 sampled_ms = 0;                     // Our clock at the last scan, or zero before the first.
  i64 read_ms = 0;                        // This is the time of the last scan that has read /proc for it.
  std::optional<u64> idle_at_cpu_ns;      // Its CPU clock, if the last sample found all its threads asleep or stopped.
  bool has_run = true;                    // It may have run between the last two scans.
  bool inspect = true;                    // It has run, or it is its turn among the idle ones.
  std::optional<u64> unshared_at_cpu_ns;  // Its CPU clock when it last had no mapping that others could open.
  // From the anchor.
  bool answers = true;  // when last asked: what follows is as of then
  bool has_anchor = false;  // In the middle of an exec or exit it has none, and what follows is from before.
  Where where = Where::home;
  std::string node;  // where it is, if away
  Endpoint host;     // its host's link port, if away
  std::array<u8, wire::kTokenBytes> token{};
  u32 moves = 0;
  i64 since_ms = 0;  // our clock: when it came to be where it is (0: always was)
  // The scheduler's notes.
  double waits_per_cpu_s = 0;  // Hosts have counted this in its visits, up to the move with the following number.
  u32 moves_when_counted = 0;
  u32 paid_moves = 0;  // Up to this one they have been worth their cost, or could not have been foreseen.
  double moves_cost_ms = 0;  // Those for the load, with failed ones and returns, have taken so much of home's CPU.
  i64 barred_until_ms = 0;
  Stay stay;
  std::map<std::string, Stay> stays_of_children;  // What one child has shown goes for all of that name.
  u64 parked_bytes = 0;                         // It waits for a node with so much room (Anchor::parked_bytes).
  std::optional<std::string> left_for_sharing;  // It has just come for shared memory from this node, or an unknown one.
  bool has_been_unserved = false;               // It has come home with RemoteUse::unserved before.
  bool is_being_gathered = false;               // The lender is moving it, and the scheduler must not.
  u32 moves_when_gathered = 0;
  u32 images = 0;                               // of it that home was given since it left
  std::string came_home_for;                    // why it last came home by itself
  std::string refusal;                          // why it could not move when last tried
  u32 refusals = 0;                             // so often in a row
  u64 stop_told = 0;                            // the stop (stop_number) that its host knows of
  std::map<pid_t, Scheduling> scheduling_told;  // that its host knows of since it came there
  std::optional<UsageLimits> limits_told = kNoUsageLimits;  // It is empty if its host may have others.
};

// Does it talk to somebody at a terminal? It has the foreground, and was seen with nothing to do lately, or is what he
// has just typed and nobody can tell yet.
bool interactive(const Process& process, i64 now_ms);

// Of a process that is away: how threads of its deputy are scheduled, where its host does not know it. From here on it
// is taken for told.
std::map<pid_t, Scheduling> scheduling_to_tell(Process& process, const std::vector<pid_t>& tids);
// The same for its limits. Returns nothing unless they have changed.
std::optional<UsageLimits> limits_to_tell(Process& process);

// Returns how often its first thread has given up its CPU to wait.
u64 sleeps_of(pid_t pid);
// A pipeline is as slow as its slowest stage, and a short one would be over before a bad move is undone.
bool is_young_stage(const Process& p);
double runnable_threads(pid_t pid, const ProcStat& stat);
// These read /proc anew. A process that waits for a disk is neither, because it will soon run again.
bool is_runnable(pid_t pid);
bool is_asleep(pid_t pid);

class Processes {
 public:
  // For each quarter of a second, a scan inspects this many idle processes that are away. Of those at home it inspects
  // this many in all.
  static constexpr size_t kIdlePerScan = 8;

  Processes(Onlooker& onlooker, std::string state_dir, uid_t uid);

  // Returns false if it is not ours, or is already loading another program.
  bool announced(pid_t pid, i64 now_ms);
  // The same for a program that its loader has only just begun with. Returns false unless it will have libomig.so.
  bool announced_by_launcher(pid_t pid, i64 now_ms);
  // Takes a process as announced if it is ours, and libomig.so has started in a program that is new to homed.
  bool find_unannounced(pid_t pid, i64 now_ms);
  // Returns true if the process has completed an exec since it was last identified.
  bool has_new_program(pid_t pid, const ProcStat& stat) const;
  // Also returns true if a scan has just found its program, and no run of that has begun.
  bool has_unhandled_start(pid_t pid, const ProcStat& stat) const;
  // A program has started, so any new process may be its child.
  void expect_new(i64 now_ms) { expected_ms_ = now_ms; }
  bool has_program_shared(pid_t pid) const {
    return processes_.contains(pid) && sharing_programs_.has(processes_.at(pid).program);
  }
  u64 announcements(pid_t pid) const;  // how often that process said that it started a program
  // Counts those, and the programs without libomig.so that it has executed while it was away.
  u64 execs(pid_t pid) const;
  // Looks at every process known and at new ones. Returns true if a process appeared or went.
  bool scan(i64 now_ms, bool finds_new = true);
  bool can_new_ones_wait(i64 now_ms) const;
  // One that has ended, before the next scan finds out.
  void ended(pid_t pid);
  // Those that have ended while they were away, since the last call.
  std::vector<Process> take_ended_away() { return std::exchange(ended_away_, {}); }
  // These locked programs have been found since the last call, and have not announced themselves.
  std::set<pid_t> take_locked_unannounced() { return std::exchange(locked_unannounced_, {}); }
  // Known, and freshly looked at; nullptr: not one of ours.
  // `asked`: also one that has not got the engine yet, and would get it when it moves.
  Process* look_at(pid_t pid, i64 now_ms, bool asked = true);
  // Finds what look_at() would, but a question does not put a process under the scheduler.
  std::optional<Process> examine(pid_t pid, i64 now_ms);
  bool has_known_ancestor(const ProcStat& stat) const;
  // Returns true if the process has executed a program that will not load libomig.so, and has computed for a tick.
  bool lacks_library(pid_t pid, const ProcStat& stat) const;
  // Returns the command line of one of all().
  const std::string& command_of(const Process& process, i64 now_ms);
  // Shells and drivers that sleep while this process runs are no load, although they have just been running.
  void discount_waiting_ancestors(const Process& p);
  // Returns true if it seems to read or feed a pipe or socket all the time, even if that never makes it sleep.
  bool uses_stream(const Process& p);
  // Returns the CPUs that all but short programs have used at home, over the scans since the last call.
  double take_computing_cpus();
  // Scans do this once a second.
  void store() { stored_.store(processes_); }
  // A program may overwrite its environment before homed has read it.
  void expect_job(pid_t pid, std::string text) { stored_.expect(pid, std::move(text)); }
  std::map<pid_t, Process>& all() { return processes_; }
  const std::map<pid_t, Process>& all() const { return processes_; }
  cluster::DecaySettings decay;  // how fast what processes did is forgotten
  Churn churn;
  double unexamined_load = 0;  // So many programs were runnable when they were last left waiting to be examined.
  // The monitor sets these. The first is called for each program that starts or is found, and the second by ended().
  std::function<void(const Process&, const ProcStat&, const std::string& environment)> on_found;
  std::function<void(pid_t)> on_exit;

 private:
  // What the onlooker says of a process that may be a new one of ours.
  struct Sight {
    Answer engine, anchor, io, environment, state_dir, command;
    uid_t answerable = kNoUser;
  };
  std::vector<Sight> look_closely(const std::vector<pid_t>& pids);
  // `asked`: somebody has named it, so it need not have the engine yet.
  bool identify(pid_t pid, i64 now_ms, bool asked = false);
  bool adopt(pid_t pid, const Sight& sight, i64 now_ms, bool asked);  // false: it is not ours
  bool adopt_ours(const std::vector<pid_t>& pids, i64 now_ms);        // whether there was one
  void take_job(Process& p, pid_t parent, const std::string& environment) const;
  void note_without_engine(pid_t pid, const ProcStat& stat);
  bool is_as_last_examined(pid_t pid) const;
  bool may_be_loading(pid_t pid, const ProcStat& stat) const;
  bool can_be_given_the_engine(pid_t pid, const ProcStat& stat) const;
  bool belongs(pid_t pid, const ProcStat& stat, const Sight& sight) const;
  bool is_expected(const ProcStat& stat) const;  // It has been announced or stored, or an ancestor is ours.
  bool is_users_own(const Answer& environment, const Answer& state_dir) const;
  bool leave_to_users_own(i64 now_ms);                                          // whether there was one
  bool sample(Process& p, const Answer& anchor, const Answer& io, i64 now_ms);  // false: gone
  bool sample_known(i64 now_ms);  // Returns true if one has ended.
  void find_workers();
  void choose_idle(Where where, size_t count, pid_t* cursor);
  void find_earlier_jobs(const std::vector<pid_t>& pids);
  bool find_new(i64 now_ms);  // Returns true if there was one.
  std::map<pid_t, Process>::iterator forget(std::map<pid_t, Process>::iterator it);
  void follow_silent_exec(const Process& p, const ProcStat& stat, i64 now_ms);
  void read_where(Process& p, const Answer& answer, i64 now_ms);

  Onlooker& onlooker_;
  std::string state_dir_;
  StoredProcesses stored_{state_dir_};
  uid_t uid_;
  bool serves_all_;
  i64 asked_for_own_ms_ = 0, expected_ms_ = 0, sampled_ms_ = 0, searched_ms_ = 0, stored_ms_ = 0;
  u64 computed_ms_ = 0;
  i64 computed_since_ms_ = 0;
  double computing_cpus_ = 0;
  size_t namespace_depth_ = 1;
  std::map<pid_t, Process> processes_;
  std::set<pid_t> announced_;  // not identified yet
  std::set<pid_t> locked_unannounced_;
  struct Execs {
    u64 announced = 0, silent = 0;
  };
  SharingPrograms sharing_programs_;
  std::map<pid_t, Execs> execs_;  // of living processes
  PidScanner others_;
  // A process that is not ours need not be examined again while it runs the same program.
  struct Stranger {
    enum class Verdict : u8 { open, without_engine, of_other_homed };
    std::array<u64, 3> program{};
    Verdict verdict = Verdict::open;
  };
  std::map<pid_t, Stranger> strangers_;
  pid_t home_cursor_ = 0, away_cursor_ = 0;  // The idle processes whose turn it was last.
  std::vector<Process> ended_away_;
};

}  // namespace omig
