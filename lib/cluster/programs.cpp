// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/programs.h"

#include <algorithm>
#include <cmath>

#include "lib/cluster/away_cost.h"

namespace omig::cluster {

namespace {

constexpr double kNewestRun = 0.3;   // weight of the newest run
constexpr double kIdler = 0.1;       // who uses less of its life than this, and not much at all, does not want a CPU
constexpr double kIdlerCpu_ms = kShortestFromQueue_ms;
constexpr double kLeastDemand = 0.3;  // below it a program mostly waits for others: a shell, a driver of compilers
constexpr u32 kSure = 2;              // runs
constexpr u64 kUnknownBytes = 32 << 20;
constexpr double kHorizon_s = 4;  // of NodeLoad::coming

void mix_in(double& mean, double value, u32 runs) { mean += std::max(kNewestRun, 1.0 / (runs + 1.0)) * (value - mean); }

// Returns by how many times its CPU time it would take longer away.
double overhead_of(const Program& p) {
  return Calls{p.calls_per_s, p.local_calls_per_s, p.bytes_per_s}.delay_s(kWaitOnLan_s);
}

// One loop of calls would otherwise outweigh twenty runs that compute.
Program with_bounded_calls(Program run) {
  constexpr double kMostOverhead = 12;
  const double excess = std::max(1.0, overhead_of(run) / kMostOverhead);
  for (double Program::*const rate : kProgramRates) run.*rate /= excess;
  return run;
}

// The rates are per second of CPU time, so a short run raises those of longer ones only in proportion.
Program weighed_against(const Program& known, Program run) {
  const double share = std::min(1.0, (run.cpu_ms + 1) / (known.cpu_ms + 1));
  for (double Program::*const rate : kProgramRates)
    run.*rate = std::min(run.*rate, std::lerp(known.*rate, run.*rate, share));
  return run;
}

// Visits that left together count as one trial. The next begins when their figures have faded, and restores those.
void review_trial(const Program& visit, Program* p) {
  constexpr u32 kMostCounted = 3, kRunsBetweenTrials = 5;
  if (overhead_of(visit) <= 1) {
    p->failed_trials = 0;
  } else if (p->failed_trials == 0) {
    p->failed_trials = 1;
  } else if (p->runs_since_visit >= kRunsBetweenTrials) {
    p->failed_trials = std::min(p->failed_trials + 1, kMostCounted);
    for (double Program::*const rate : kProgramRates) p->*rate = visit.*rate;
  }
}

double fading_of(const Program& p) { return 1 - 0.1 / std::pow(4, std::max(p.failed_trials, 1U) - 1); }

}  // namespace

// What only a visit has shown must stand under the run's own name too, or its next run at home would look unlike it.
bool has_unlike_calls(const Program& run, const Program& known) {
  constexpr double kLight = 0.5, kHeavy = 2;
  if (overhead_of(run) > kHeavy && run.was_away && known.was_away) return true;
  const auto [less, more] = std::minmax({overhead_of(run), overhead_of(known)});
  return run.cpu_ms >= 2 * kShortestPlaced_ms && less < kLight && more > kHeavy;
}

void Programs::ended(const std::string& name, const Program& measured, i64 now_ms) {
  if (!known_.contains(name) && known_.size() >= most_)
    known_.erase(std::ranges::min_element(known_, {}, [](const auto& k) { return k.second.used_ms; }));
  auto& [p, used_ms] = known_[name];
  used_ms = now_ms;
  const Program run = weighed_against(p, with_bounded_calls(measured));
  mix_in(p.life_ms, run.life_ms, p.runs);
  p.long_cpu_ms = std::max(p.long_cpu_ms, p.cpu_ms);
  p.long_cpu_ms += kNewestRun * std::min(1.0, run.cpu_ms / (p.long_cpu_ms + 1)) * (run.cpu_ms - p.long_cpu_ms);
  mix_in(p.cpu_ms, run.cpu_ms, p.runs);
  // On a crowded node everybody looks busy while it waits its turn to be loaded.
  const bool idler = run.cpu_ms < kIdlerCpu_ms && run.cpu_ms < kIdler * run.life_ms;
  mix_in(p.demand, idler ? run.cpu_ms / run.life_ms : run.demand, p.runs);
  if (run.was_away) review_trial(run, &p);
  p.runs_since_visit = run.was_away ? 0 : p.runs_since_visit + 1;
  for (double Program::*const rate : kProgramRates) {
    // A measurement replaces an estimate. It may have been made with cold caches, so a lower one counts at once, and
    // it fades while the program stays at home, until it is made again.
    if (run.was_away && (!p.was_away || run.*rate < p.*rate))
      p.*rate = run.*rate;
    else if (p.was_away && !run.was_away)
      p.*rate = std::max(fading_of(p) * p.*rate, std::min(p.*rate, run.*rate));
    else
      mix_in(p.*rate, run.*rate, p.runs);
  }
  p.was_away = p.was_away || run.was_away;
  mix_in(p.rss_bytes, run.rss_bytes, p.runs);
  ++p.runs;
}

void Programs::ended_surely(const std::string& name, const Program& run, i64 now_ms) {
  ended(name, run, now_ms);
  u32& runs = known_.at(name).program.runs;
  runs = std::max(runs, kSure);
}

// The program's other runs may each have another command line, so its own history learns of unlike calls as well.
// A test runner's workers all have the same, and one test of files must not keep them all at home.
void Programs::ended_as_variant(const std::string& name, const std::string& variant, const Program& run, i64 now_ms) {
  constexpr double kMostRememberedMs = 10'000;
  if (const Program* const known = find(name); known != nullptr && has_unlike_calls(run, *known)) {
    Program mean = run;
    if (const auto usual = usual_visits_ms_.extract(variant))
      for (double Program::*const rate : kProgramRates)
        mean.*rate *= (run.cpu_ms + 1) / (run.cpu_ms + 1 + usual.mapped());
    ended_surely(variant, mean, now_ms);
  } else if (run.was_away && overhead_of(run) <= 1) {
    if (usual_visits_ms_.size() >= most_) usual_visits_ms_.clear();
    double& usual_ms = usual_visits_ms_[variant];
    usual_ms = std::min(usual_ms + run.cpu_ms, kMostRememberedMs);
  }
  ended(name, run, now_ms);
}

const Program* Programs::find(const std::string& name) const {
  const auto it = known_.find(name);
  return it == known_.end() ? nullptr : &it->second.program;
}

void Programs::add_older(const std::string& name, const Program& program) {
  if (known_.size() < most_) known_.emplace(name, Known{program, -1 - std::ssize(known_)});
}

std::vector<std::string> Programs::names_by_last_use() const {
  std::vector<std::string> names;
  for (const auto& [name, known] : known_) names.push_back(name);
  std::ranges::sort(names, std::greater(), [&](const std::string& name) { return known_.at(name).used_ms; });
  return names;
}

bool waits_mostly(const Program* p) { return p != nullptr && p->runs >= kSure && p->demand < kLeastDemand; }

bool is_expected_to_wait(const Program* p, double cpu_ms) {
  if (cpu_ms == 0) return start_wish(p) != StartWish::at_once;
  return waits_mostly(p) && cpu_ms < std::max(2 * p->cpu_ms, kShortestFromQueue_ms);
}

double usual_cpu_ms(const Program* p) { return p != nullptr && p->runs >= kSure && !waits_mostly(p) ? p->cpu_ms : 0; }

double lasting_cpu_ms(const Program* p) { return usual_cpu_ms(p) > 0 ? std::max(p->cpu_ms, p->long_cpu_ms) : 0; }

StartWish start_wish(const Program* p) {
  if (p == nullptr || p->runs < kSure) return StartWish::after_a_while;
  return p->cpu_ms < kShortestFromQueue_ms || waits_mostly(p) ? StartWish::never : StartWish::at_once;
}

Candidate start_candidate(const Program* p, i32 pid, u32 home_id) {
  Candidate c;
  c.pid = pid;
  c.home_id = home_id;
  c.started = false;
  c.usual_cpu_ms = lasting_cpu_ms(p);
  c.calls_known = p != nullptr;
  c.demand = p == nullptr ? 1 : std::clamp(p->demand, 0.5, 64.0);
  c.calls_per_s = p == nullptr ? 0 : p->calls_per_s;
  c.local_calls_per_s = p == nullptr ? 0 : p->local_calls_per_s;
  c.bytes_per_s = p == nullptr ? 0 : p->bytes_per_s;
  c.rss_bytes = p == nullptr ? kUnknownBytes : static_cast<u64>(p->rss_bytes);
  return c;
}

double load_of_serving(double serving, double load, double cpus) {
  constexpr double kNoise = 0.15, kMost = 0.75;  // These are shares of one CPU, or of all if those are less.
  if (serving < kNoise * std::min(cpus, 1.0)) return 0;
  const double lost = std::min(serving, kMost * cpus);
  return lost * std::max(1.0, (load + 1) / (cpus - lost));
}

double coming_weight(const Program* p) {
  return p == nullptr ? 0 : std::min(1.0, p->life_ms / 1000 / kHorizon_s) * std::min(1.0, p->demand);
}

}  // namespace omig::cluster
