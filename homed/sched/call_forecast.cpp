// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/call_forecast.h"

#include <algorithm>
#include <cmath>
#include <limits>

#include "homed/process/system_time.h"
#include "homed/process/transfers.h"
#include "lib/os/cpu_clock.h"

namespace omig {
namespace {

constexpr double kLeastCpu_s = 0.02;  // The calls of its start would make any shorter time look busy.
constexpr double kUnlimited = std::numeric_limits<double>::infinity();

// The rates begin with the first scan. On a crowded node a process may hardly run from then until it is old enough to
// move, and only its totals show what it does.
double waits_before_first_scan(const Daemon& d, const Process& p) {
  constexpr double kShownByScans_ms = 30;
  if (p.moves > 0 || p.cpu_sum.value(now_ms(), p.job.decay, d.processes.decay) >= kShownByScans_ms) return 0;
  const double cpu_s = std::max(kLeastCpu_s, static_cast<double>(p.cpu_ms) / 1000);
  return cluster::calls_foreseen(static_cast<double>(p.calls) / cpu_s, static_cast<double>(p.bytes) / cpu_s, false,
                                 p.share_to_disk)
      .waits;
}

// Deputies preempt whatever runs. That must not keep a computing process on the home that they make busy.
double waits_of_client(const Daemon& d, const Process& p) {
  const double cpu = std::max(p.cpu_per_s, cluster::kLeastCpu_per_s);
  double preemptions = p.threads == 1 ? p.preemptions.per_cpu_s() : 0;
  if (preemptions == 0) return 0;
  for (const auto& [pid, other] : d.processes.all())
    if (other.where == Where::away) preemptions -= other.calls_per_s / cpu;
  return cluster::kWaitsPerSleep * preemptions;
}

double counted_waits(const Process& p, const cluster::Program* known, const cluster::Calls& seen,
                     const cluster::Candidate& c) {
  if (p.moves > 0) {  // It may have turned to other work since, so it is tried again, ever more seldom.
    constexpr double kHalfLifePerMove_ms = 5'000;
    if (p.phases.has_calmed_since(0) || p.phases.has_calmed_away()) return 0;
    return p.waits_per_cpu_s * std::exp2(-static_cast<double>(c.resident_ms) / (kHalfLifePerMove_ms * p.moves));
  }
  if (known == nullptr) return 0;
  // Most waits come with the start, so a longer run is not taken to have more of them.
  const double waits = known->calls_per_s * std::min(1.0, known->cpu_ms / static_cast<double>(p.cpu_ms + 1));
  if (c.age_ms < kShown_ms) return waits;
  // The other runs may have been of another script. An estimate from those is no better than that from this one.
  if (!known->was_away) return 0;
  // One that hardly reads or writes is unlikely to wait as often, and a long queue soon costs more than a failed trial.
  constexpr double kMostWaitsPerTransfer = 20, kUnseenWaits_per_s = 1'000, kHalfLife_ms = 500;
  return std::min(waits * std::exp2(-static_cast<double>(c.age_ms - kShown_ms) / kHalfLife_ms),
                  kUnseenWaits_per_s + kMostWaitsPerTransfer * (seen.waits + seen.local));
}

// Small reads and writes may be messages, or parts of a file. That guess gives way to a count, and without one to a
// trial, once that costs little beside the work done. The sleeps of a single thread show most messages anyway.
double most_waits_of_transfers(const Process& p, const cluster::Program* known, i64 age_ms) {
  constexpr u64 kWorthATrial_ms = 2'000;
  // The count of a long visit hardly shows the calls that have ended it.
  if (p.moves > 0) return p.moves == p.moves_when_counted && p.stay.times == 0 ? p.waits_per_cpu_s : kUnlimited;
  const bool is_worth_a_trial = p.cpu_ms >= kWorthATrial_ms;
  if (known == nullptr || !known->was_away) return is_worth_a_trial ? 0 : kUnlimited;
  return is_worth_a_trial || (p.threads == 1 && age_ms >= kShown_ms) ? known->calls_per_s : kUnlimited;
}

cluster::Calls calls_lately(const Daemon& d, const Process& p, double most_of_transfers) {
  const double cpu = std::max(p.cpu_per_s, cluster::kLeastCpu_per_s);
  const bool all_wait = !d.settings.cache || p.stream_use == StreamUse::busy_stage;
  cluster::Calls calls = cluster::calls_foreseen(p.calls_per_s / cpu, p.bytes_per_s / cpu, all_wait, p.share_to_disk);
  if (!all_wait && calls.waits > most_of_transfers) calls = {most_of_transfers, p.calls_per_s / cpu, calls.bytes};
  calls.local = std::max(calls.local, p.system_calls_per_s);
  const double sleeps_per_s = p.sleep_sum.per_s(now_ms(), p.job.decay, d.processes.decay);
  calls.waits = std::max(calls.waits, cluster::waits_of_sleeps(sleeps_per_s, p.calls_per_s, p.bytes_per_s) / cpu);
  calls.waits = std::max(calls.waits, waits_of_client(d, p));
  calls.waits += 1000.0 * cluster::kWaitsPerChild * p.children / static_cast<double>(std::max<u64>(p.cpu_ms, 10));
  return calls;
}

}  // namespace

cluster::Calls calls_lately(const Daemon& d, const Process& p) { return calls_lately(d, p, kUnlimited); }

cluster::Calls calls_so_far(Daemon& d, const Process& p) {
  const Transfers made = transfers_in(d.onlooker.ask({Look::io, p.pid, p.answerable}).value_or(""));
  const double cpu_s = std::max(kLeastCpu_s, static_cast<double>(process_cpu_ns(p.pid).value_or(0)) / 1e9);
  cluster::Calls calls =
      cluster::calls_foreseen(static_cast<double>(made.calls) / cpu_s, static_cast<double>(made.bytes) / cpu_s,
                              !d.settings.cache, made.share_to_disk);
  calls.local = std::max(calls.local, system_time_of(p.pid).calls_per_s());
  return calls;
}

void foresee_calls(const Daemon& d, const Process& p, const cluster::Program* known, cluster::Candidate* c) {
  cluster::Calls seen = calls_lately(d, p, most_waits_of_transfers(p, known, c->age_ms));
  // Its sleeps are read only while it is runnable.
  const bool is_counted = d.settings.cache && (p.sleeps || p.threads > 1);
  if (const std::optional<cluster::Calls> quiet = is_counted ? p.phases.quiet_rates() : std::nullopt) {
    seen = {std::min(seen.waits, std::max(quiet->waits, waits_of_client(d, p))), std::min(seen.local, quiet->local),
            std::min(seen.bytes, quiet->bytes)};
  }
  const bool is_as_before = c->age_ms < kShown_ms && known != nullptr;
  c->local_calls_per_s = std::max(seen.local, is_as_before ? known->local_calls_per_s : 0);
  c->bytes_per_s = std::max(seen.bytes, is_as_before ? known->bytes_per_s : 0);
  c->calls_per_s = std::max({seen.waits, waits_before_first_scan(d, p), counted_waits(p, known, seen, *c)});
}

}  // namespace omig
