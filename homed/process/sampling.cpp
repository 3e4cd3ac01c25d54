// SPDX-License-Identifier: Apache-2.0
#include "homed/process/sampling.h"

#include <sys/syscall.h>
#include <unistd.h>

#include <cmath>

#include "homed/process/streams.h"
#include "homed/process/system_time.h"
#include "homed/process/transfers.h"
#include "lib/base/clocks.h"
#include "lib/cluster/placement.h"

namespace omig {
namespace {

// Most children of a shell script end before they are found.
void count_unseen_children(Process& p, const ProcStat& stat, bool is_first_sample, i64 now_ms) {
  if (std::exchange(p.reaped_faults, stat.reaped_faults) == stat.reaped_faults || is_first_sample) return;
  if (++p.reapings <= p.children) return;
  p.children = p.reapings;
  p.forked_ms = now_ms;
}

// While it is away its deputy sleeps between the calls that it executes: so many sleeps, so many calls. No answer: as
// many as before.
Transfers counted_calls(const Process& p, const Answer& io) {
  Transfers counted = io ? transfers_in(*io) : Transfers{p.calls, p.bytes};
  if (p.where != Where::away) return counted;
  counted.calls = sleeps_of(p.pid);
  return counted;
}

// Finding this out takes seven calls for a job of make, and hardly any program replaces its own input.
bool has_stream_as_input(Process& p) {
  constexpr i64 kKnownFor_ms = 2'000;
  if (p.sampled_ms < p.plain_input_until_ms) return false;
  if (reads_from_stream(p.pid)) return true;
  if (!p.is_fork) p.plain_input_until_ms = p.sampled_ms + kKnownFor_ms;
  return false;
}

// A stage of a pipeline never sleeps while its pipe stays full. Its reads may as well be of files, so outside a shell's
// pipeline they count only while it is young.
StreamUse stream_use_of(Process& p, bool keeps_sleeping, const Answer& io) {
  if (writes_often(p.pid, io) && writes_to_sibling(p.pid, p.parent_pid)) return StreamUse::busy_stage;
  if (reads_often(p.pid, io) && has_stream_as_input(p) && reads_from_sibling(p.pid, p.parent_pid))
    return StreamUse::busy_stage;
  const bool is_young = p.age_ms < kYoung_ms;
  if (!keeps_sleeping && !is_young) return StreamUse::none;
  if (!has_stream_as_input(p)) return is_young && feeds_stream(p.pid, io) ? StreamUse::stage : StreamUse::none;
  return keeps_sleeping || reads_often(p.pid, io) ? StreamUse::busy_stage : StreamUse::stage;
}

u64 sleeps_in(const std::string& status) {
  return leading_integer<u64>(status_field(status, "voluntary_ctxt_switches"));
}

void note_steadiness(Process& p, const Answer& io) {
  const bool runs_here = p.state == 'R' && p.where == Where::home;
  const std::string status = runs_here ? read_status(p.pid) : "";
  if (runs_here) p.preemptions.sample(p.pid, status, p.cpu_ms);
  const auto before = std::exchange(p.sleeps, runs_here ? std::optional(sleeps_in(status)) : std::nullopt);
  p.is_steady = runs_here && before == p.sleeps;
  if (p.is_steady) p.meter.note_steady_thread();
  constexpr u64 kFewSleeps = 8;  // So many may come from its start.
  if (runs_here || (p.where == Where::home && p.stream_use == StreamUse::none && p.children == 0))
    p.stream_use = stream_use_of(p, p.sleeps > before.value_or(0) + kFewSleeps, io);
}

// Threads mostly wait for each other, which they do away as well.
double new_sleeps(Process& p) {
  if (p.threads > 1 || p.recount)
    p.sleeps_summed.reset();
  else if (!p.sleeps_summed && p.moves == 0 && p.age_ms < kYoung_ms)
    p.sleeps_summed = 0;
  // Scans may always find a client asleep. It can still be moved for as long as the demand of its start has not faded.
  const bool may_be_moved = p.where == Where::home && p.meter.demand() >= cluster::kMinDemand;
  if (p.threads > 1 || (!p.sleeps && !may_be_moved)) return 0;
  const u64 sleeps = p.sleeps ? *p.sleeps : sleeps_of(p.pid);
  return static_cast<double>(sleeps - std::min(sleeps, std::exchange(p.sleeps_summed, sleeps).value_or(sleeps)));
}

void add_to_rates(Process& p, double calls, double bytes, double cpu_ms, const cluster::DecaySettings& decay,
                  i64 now_ms) {
  if (!p.recount) p.call_sum.add(calls, now_ms, p.job.decay, decay);
  p.byte_sum.add(bytes, now_ms, p.job.decay, decay);
  p.cpu_sum.add(cpu_ms, now_ms, p.job.decay, decay);
  p.calls_per_s = p.call_sum.per_s(now_ms, p.job.decay, decay);
  p.bytes_per_s = p.byte_sum.per_s(now_ms, p.job.decay, decay);
  p.cpu_per_s = p.cpu_sum.per_s(now_ms, p.job.decay, decay) / 1000;
}

void add_to_recent_cpus(Process& p, double cpu_ms, i64 elapsed_ms) {
  constexpr double kMemory_ms = 600;
  const auto interval_ms = static_cast<double>(std::max<i64>(elapsed_ms, 1));
  const double cpus = p.where == Where::home ? cpu_ms / interval_ms : 0;
  p.recent_cpus = std::lerp(cpus, p.recent_cpus, std::exp(-interval_ms / kMemory_ms));
}

// An idle second cancels a busy one. So a long sleep makes a process young again, and short pauses do not.
void discount_idle_time(Process& p, i64 elapsed_ms) {
  if (p.where == Where::home && p.meter.demand() < cluster::kMinDemand)
    p.discounted_ms = std::min(p.discounted_ms + 2 * elapsed_ms, static_cast<i64>(p.age_ms));
}

// System time that may have gone to page faults does not count. One for a huge page takes very long.
void add_to_phases(Process& p, const ProcStat& stat, cluster::PhaseDetector::Interval more) {
  constexpr double kSlowFault_s = 200e-6;
  const auto before = std::exchange(p.in_phases, {system_ms_of(p.pid) / 1000, stat.minor_faults, p.children});
  if (p.recount) return;
  more.calls.waits += cluster::kWaitsPerChild * (p.children - before.children);
  const double faults_s = kSlowFault_s * static_cast<double>(stat.minor_faults - before.faults);
  more.system_s = std::max(0.0, p.in_phases.system_s - before.system_s - faults_s);
  p.phases.sample(more, p.sampled_ms, p.rss_bytes);
  if (p.job.decay == cluster::DecayKind::none) p.phases = {};
}

}  // namespace

u64 ticks_to_ms(u64 ticks) {
  static const u64 per_s = static_cast<u64>(sysconf(_SC_CLK_TCK));
  return ticks * 1000 / per_s;
}

u64 age_ms_of(u64 start_ticks) {
  const u64 now_ms = static_cast<u64>(clock_ns(CLOCK_BOOTTIME)) / 1'000'000, started_ms = ticks_to_ms(start_ticks);
  return now_ms > started_ms ? now_ms - started_ms : 0;
}

// A parent that sleeps right after a fork has left the work to its children. If its demand only faded, it would be the
// first to move, because it is the oldest.
void note_asleep(Process& p, i64 now_ms) {
  constexpr i64 kRightAfter_ms = 1'000;
  p.asleep_ms = now_ms;
  if (p.forked_ms != 0 && now_ms - p.forked_ms < kRightAfter_ms) p.meter.forget();
}

bool is_young_stage(const Process& p) {
  if (p.age_ms >= kYoung_ms || p.stream_use == StreamUse::none) return false;
  return p.stream_use == StreamUse::busy_stage || (!p.is_steady && !p.is_worker);
}

u64 sleeps_of(pid_t pid) { return sleeps_in(read_status(pid)); }

double runnable_threads(pid_t pid, const ProcStat& stat) {
  if (stat.threads <= 1) return stat.state == 'R' ? 1 : 0;
  double runnable = 0;
  for (const pid_t tid : list_tids(pid)) {
    const auto thread = read_thread_stat(pid, tid);
    if (thread && thread->state == 'R') runnable += 1;
  }
  return runnable;
}

bool is_runnable(pid_t pid) {
  const auto stat = read_stat(pid);
  return stat && runnable_threads(pid, *stat) > 0;
}

bool is_asleep(pid_t pid) {
  const auto stat = read_stat(pid);
  return !stat || (stat->state != 'D' && runnable_threads(pid, *stat) == 0);
}

// These hold only at home. But a host that is told of a change stops using the idle deputies that have the old ones.
static size_t hash_of_affinity_and_io_priority(pid_t tid) {
  constexpr int kOfThread = 1;  // IOPRIO_WHO_PROCESS
  cpu_set_t cpus{};
  sched_getaffinity(tid, sizeof cpus, &cpus);
  return std::hash<std::string_view>()({reinterpret_cast<const char*>(&cpus), sizeof cpus}) +
         static_cast<size_t>(syscall(SYS_ioprio_get, kOfThread, tid));
}

std::map<pid_t, Scheduling> scheduling_to_tell(Process& process, const std::vector<pid_t>& tids) {
  std::map<pid_t, Scheduling> changed;
  std::map<pid_t, Scheduling> threads;
  static const size_t usual = hash_of_affinity_and_io_priority(0);
  for (const pid_t tid : tids)
    threads.emplace(tid, scheduling_of(tid)).first->second.others = hash_of_affinity_and_io_priority(tid) - usual;
  std::erase_if(process.scheduling_told, [&](const auto& told) { return !threads.contains(told.first); });
  for (const auto& [tid, now] : threads) {
    // What a guest brought along, or inherited there, needs no telling; the ordinary is most often what it brought.
    const auto [told, first] = process.scheduling_told.try_emplace(tid);
    if (told->second == now) continue;
    changed.emplace(tid, now);
    told->second = now;
  }
  return changed;
}

std::optional<UsageLimits> limits_to_tell(Process& process) {
  const UsageLimits now = usage_limits_of(process.pid, process.limits_told.value_or(kNoUsageLimits));
  return std::exchange(process.limits_told, now) != now ? std::optional(now) : std::nullopt;
}

// All programs of a job that was typed at a terminal have the foreground, and hardly any but the first talks to it.
bool interactive(const Process& p, i64 now_ms) {
  const i64 lately_ms = p.leads_group ? 10'000 : 600;
  if (!p.foreground || p.is_worker) return false;
  const bool slept = p.asleep_ms != 0 && now_ms - p.asleep_ms < lately_ms;
  return slept || (p.leads_group && static_cast<i64>(p.age_ms) < lately_ms);
}

void take_sample(Process& p, const ProcStat& stat, const Answer& io, const cluster::DecaySettings& decay, i64 now_ms) {
  const i64 elapsed_ms = p.sampled_ms == 0 ? 0 : now_ms - p.sampled_ms;
  p.sampled_ms = p.read_ms = now_ms;
  p.state = stat.state;
  p.threads = stat.threads;
  p.rss_bytes = stat.rss_bytes;
  p.growth.sample(p.rss_bytes, now_ms);
  const u64 cpu_before_ms = p.cpu_ms;
  p.cpu_ms = ticks_to_ms(stat.cpu_ticks);
  p.age_ms = age_ms_of(stat.start_ticks);
  // A deputy is no load, so its other threads are not worth reading.
  const double runnable = p.where == Where::away ? (stat.state == 'R' ? 1 : 0) : runnable_threads(p.pid, stat);
  p.meter.sample(runnable, elapsed_ms);
  if (elapsed_ms > 0) note_steadiness(p, io);
  discount_idle_time(p, elapsed_ms);
  if (elapsed_ms > 0) p.system_calls_per_s = p.moves == 0 ? system_time_of(p.pid).calls_per_s() : 0;
  count_unseen_children(p, stat, elapsed_ms == 0, now_ms);
  p.is_fork = stat.is_fork;
  p.parent_pid = stat.ppid;
  p.name = stat.name;
  p.foreground = stat.foreground;
  p.leads_group = stat.leads_group;
  if (runnable == 0 && stat.state != 'D') note_asleep(p, now_ms);  // who waits for a disk talks to nobody
  const Transfers counted = counted_calls(p, io);
  if (elapsed_ms > 0) {
    const auto more = [](u64 now, u64 before) { return now > before ? static_cast<double>(now - before) : 0; };
    // What its deputy uses while it is away says nothing.
    const double cpu_ms = p.where == Where::home ? more(p.cpu_ms, cpu_before_ms) : static_cast<double>(elapsed_ms);
    const double sleeps = new_sleeps(p), calls = more(counted.calls, p.calls), bytes = more(counted.bytes, p.bytes);
    p.sleep_sum.add(sleeps, now_ms, p.job.decay, decay);
    add_to_rates(p, calls, bytes, cpu_ms, decay, now_ms);
    add_to_recent_cpus(p, cpu_ms, elapsed_ms);
    cluster::Calls away =
        cluster::calls_foreseen(calls, bytes, p.stream_use == StreamUse::busy_stage, counted.share_to_disk);
    away.waits = std::max(away.waits, cluster::waits_of_sleeps(sleeps, calls, bytes));
    if (p.where == Where::home) add_to_phases(p, stat, {away, cpu_ms / 1000});
    p.recount = false;
    p.share_to_disk = counted.share_to_disk;
  }
  p.calls = counted.calls;
  p.bytes = counted.bytes;
  // A thread that waits for a CPU or a disk does not advance the clock either.
  if (p.asleep_ms != now_ms) p.idle_at_cpu_ns.reset();
}

void sample_idle(Process& p, const cluster::DecaySettings& decay, i64 now_ms) {
  const i64 elapsed_ms = now_ms - std::exchange(p.sampled_ms, now_ms);
  p.age_ms = age_ms_of(p.start_ticks);
  p.meter.sample(0, elapsed_ms);
  p.meter.forget();
  discount_idle_time(p, elapsed_ms);
  note_asleep(p, now_ms);
  add_to_recent_cpus(p, 0, elapsed_ms);
  add_to_rates(p, 0, 0, p.where == Where::home ? 0 : static_cast<double>(elapsed_ms), decay, now_ms);
}

}  // namespace omig
