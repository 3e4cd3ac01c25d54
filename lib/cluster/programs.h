// SPDX-License-Identifier: Apache-2.0
// What is remembered of each program from its earlier runs: how long it lives, how much it wants to run, how much it
// calls home. A new process is judged by that before it has shown anything itself. Pure: time comes from the caller.
#pragma once

#include <map>
#include <string>

#include "lib/cluster/placement.h"

namespace omig::cluster {

// One run of a program, or all of them, averaged: the newer count more.
struct Program {
  u32 runs = 0;
  double life_ms = 0;      // from its start to its end, or to the exec of another program
  double cpu_ms = 0;       // used in it, here and elsewhere
  double demand = 1;       // threads that want to run; 1 if it was too short to be looked at
  // These three are per second of CPU time, and mean the same as a Candidate's.
  double calls_per_s = 0;
  double local_calls_per_s = 0;
  double bytes_per_s = 0;
  double rss_bytes = 0;   // at its largest
  bool was_away = false;  // A host has counted the calls and bytes, so they are no estimate.
  // The following are not stored.
  double long_cpu_ms = 0;  // In this mean a short run counts only in proportion to its CPU time.
  u32 failed_trials = 0;  // So many in a row have more than doubled its time.
  u32 runs_since_visit = 0;
};

inline constexpr std::array kProgramRates{&Program::calls_per_s, &Program::local_calls_per_s, &Program::bytes_per_s};

class Programs {
 public:
  explicit Programs(size_t most = 1'000) : most_(most) {}
  void ended(const std::string& name, const Program& measured, i64 now_ms);
  // The same for a kind of run that one example shows beyond doubt.
  void ended_surely(const std::string& name, const Program& run, i64 now_ms);
  // The same for a run whose command line, `variant`, has no history yet. It gets one if its calls are unusual.
  void ended_as_variant(const std::string& name, const std::string& variant, const Program& run, i64 now_ms);
  const Program* find(const std::string& name) const;  // nullptr: not known
  // Adds a program that was used before all the others, if there is room.
  void add_older(const std::string& name, const Program& program);
  std::vector<std::string> names_by_last_use() const;  // The latest comes first.
  size_t size() const { return known_.size(); }

 private:
  struct Known {
    Program program;
    i64 used_ms = 0;
  };
  size_t most_;  // then the one that has not ended for longest makes room
  std::map<std::string, Known> known_;
  std::map<std::string, double> usual_visits_ms_;  // Variants without a history have computed so long away.
};

// Returns true if a run that is long enough to be placed needs a history apart from its program's: one of the two
// belongs at home for its calls and the other does not. So does any visit that belongs there, but for the first.
bool has_unlike_calls(const Program& run, const Program& known);

// Is a new process to be placed? One that uses little more of a CPU than its move would, because it is short or because
// it only waits for others, as shells and drivers of compilers do, is not. Of an unknown one nobody can tell, so it
// shows first that it does compute.
enum class StartWish : u8 { at_once, after_a_while, never };
StartWish start_wish(const Program* program);
bool waits_mostly(const Program* program);  // as a shell does; false: not known to
// The same for a new process that has used so much CPU time. One that has used none has only its program to show.
bool is_expected_to_wait(const Program* program, double cpu_ms);
// Returns 0 if its runs say nothing of how long the next will compute.
double usual_cpu_ms(const Program* program);
// The same for a run that lasts until balancing sees it. A build's trials of its compiler say little about that.
double lasting_cpu_ms(const Program* program);
inline constexpr double kShortestPlaced_ms = 40;  // A move before its main function costs home about a fifth of this.
inline constexpr double kShortestFromQueue_ms = 20;  // Such a program gains only if it would queue for long at home.
inline constexpr i64 kAWhile_ms = 50;
inline constexpr double kShowsByCpu_ms = 15;  // a program is loaded and has begun by then

// The new process as start.h wants it.
Candidate start_candidate(const Program* program, i32 pid, u32 home_id);

// Returns the load that slows a node's next process down as much as the loss of `serving` of its CPUs does.
double load_of_serving(double serving, double load, double cpus);

// What a start adds to NodeLoad::coming: in the long run so many of them are there at any time per start and second.
double coming_weight(const Program* program);

}  // namespace omig::cluster
