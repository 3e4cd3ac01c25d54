// SPDX-License-Identifier: Apache-2.0
#include "homed/node/capacity.h"

#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <climits>
#include <map>
#include <utility>

#include "homed/node/node.h"
#include "homed/node/speed.h"
#include "homed/node/utilisation.h"
#include "lib/os/cpu_clock.h"

namespace omig {

namespace {

constexpr milliseconds kLookEvery{2'000};
constexpr milliseconds kMeasureWithin{120'000};  // at the lowest priority on a busy node it waits

std::vector<std::string> measuring_command() {
  char self[PATH_MAX];
  const ssize_t length = readlink("/proc/self/exe", self, sizeof(self));
  return {length > 0 ? std::string(self, static_cast<size_t>(length)) : "homed", "--print-speed"};
}

awaitable<void> measure(Daemon& d, std::string key) {
  std::string error;
  const std::vector<std::string> command = measuring_command();
  const auto text = co_await d.children.output_of(command, {}, kMeasureWithin, &error);
  double speed = 0;
  if (text) std::from_chars(text->data(), text->data() + text->size(), speed);
  if (speed <= 0) {
    log("the CPU's speed could not be measured ({}), so {:.2f} is assumed; omctl set speed overrides that",
        text ? "no figure" : error, d.config.speed);
    co_return;
  }
  cache_speed(d.config.state_dir, key, speed);
  if (d.config.speed_given) co_return;
  log("speed {:.2f} (measured: {})", speed, key);
  d.config.speed = speed;
}

// The CPU time of processes whose demand is known, and of what serves them.
class KnownWork {
 public:
  // CPUs that they have used since the last call.
  double cpus(Daemon& d, i64 now_ms) {
    passed_ms_ = static_cast<double>(std::max<i64>(1, now_ms - std::exchange(looked_ms_, now_ms)));
    before_ = std::exchange(ticks_, {});
    double sum = used_by(getpid(), 0) + d.processes.unexamined_load;
    // Movers and hosts. Many live for less than a second, so they are counted where they end.
    const u64 children_before = std::exchange(children_ticks_, d.children.cpu_ticks());
    if (children_ticks_ > children_before) sum += cpus_of(children_ticks_ - children_before);
    for (const auto& [pid, p] : d.processes.all()) sum += used_by(pid, p.where == Where::home ? p.meter.demand() : 0);
    for (const auto& [key, v] : d.visitors.all()) {
      sum += v.local_pid == 0 ? v.cpu_per_s : used_by(v.local_pid, v.meter.demand());
      if (!d.children.running(v.host_pid)) sum += used_by(v.host_pid, 0);  // an earlier homed has started it
    }
    return sum;
  }

 private:
  double cpus_of(u64 ticks) const {
    static const double per_ms = static_cast<double>(sysconf(_SC_CLK_TCK)) / 1000;
    return static_cast<double>(ticks) / per_ms / passed_ms_;
  }
  // Who was not there at the last look counts for what it wants: where it runs, others may have run in the meantime
  // that were too short to be seen. So does who has just ended: until the next scan it is load as well.
  double used_by(pid_t pid, double demand) {
    static const u64 tick_ns = 1'000'000'000 / static_cast<u64>(sysconf(_SC_CLK_TCK));
    const auto cpu_ns = process_cpu_ns(pid);
    if (!cpu_ns) return demand;
    const u64 ticks = *cpu_ns / tick_ns;
    if (!ticks_.emplace(pid, ticks).second) return 0;  // a host of several guests counts once
    const auto before = before_.find(pid);
    if (before == before_.end() || before->second > ticks) return demand;
    return cpus_of(ticks - before->second);
  }

  i64 looked_ms_ = 0;
  double passed_ms_ = 1;
  std::map<pid_t, u64> ticks_, before_;
  u64 children_ticks_ = 0;
};

// Moves, deputies and short programs need the home of a parallel job, and no scan finds them runnable.
void sample_serving(Daemon& d, double own_cpus) {
  double cpus = own_cpus - d.processes.take_computing_cpus();
  for (const auto& [key, guest] : d.visitors.all()) cpus -= guest.cpu_per_s;
  // Lent pages travel once. A worker that left to make room for that would only fetch all of them again.
  const auto is_away = [&](const auto& each) {
    return each.second.where != Where::home && !d.hooks.borrows(each.first);
  };
  if (std::ranges::none_of(d.processes.all(), is_away)) cpus = 0;
  d.serving.sample(cpus);
}

}  // namespace

int print_speed() {
  setpriority(PRIO_PROCESS, 0, 19);
  prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0);  // with or without a huge page a walk through memory differs by much
  fmt::print("{:.4f}\n", speed_of(time_kernels()));
  return 0;
}

awaitable<void> keep_capacity(Daemon& d) {
  asio::steady_timer timer(d.io);
  std::string key;
  constexpr u64 kLooksPerKey = 5;  // The key is read from /proc/cpuinfo, which is slow.
  constexpr u64 kQuietLooksPerCount = 2;
  for (u64 looks = 0;; ++looks) {
    if (!d.config.cpus_given && (!d.scan_timer.is_quiet() || looks % kQuietLooksPerCount == 0))
      d.config.cpus = usable_cpus();
    const bool is_due = !d.config.speed_given && (key.empty() || looks % kLooksPerKey == 0);
    const std::string now = is_due ? speed_key() : key;
    if (!d.config.speed_given && now != key) {
      const auto known = cached_speed(d.config.state_dir, now);
      if (known) d.config.speed = *known;
      if (!known) co_await measure(d, now);
      key = now;
    }
    co_await net::pause(timer, milliseconds(tick_after(now_ms(), kLookEvery.count()) - now_ms()));
  }
}

awaitable<void> keep_utilisation(Daemon& d) {
  asio::steady_timer timer(d.io);
  Utilisation utilisation;
  KnownWork known;
  for (;;) {
    d.utilisation = utilisation.sample(d.config.cpus, now_ms());
    // Nodes that share a machine can tell their own use only if each has a quota.
    double own_cpus = d.config.cpus_given ? utilisation.surely_used_cpus() : 0;
    if (!d.config.shares_machine) {
      own_cpus = known.cpus(d, now_ms());
      const double known_threads = own_entry(d, 0).runnable - d.other_work.threads();
      d.other_work.sample(utilisation.surely_used_cpus(), own_cpus, d.config.cpus, known_threads);
    }
    sample_serving(d, std::min(own_cpus, utilisation.surely_used_cpus()));
    const i64 period_ms = d.scan_timer.is_quiet() && d.processes.all().empty() ? kLookEvery.count() : 1'000;
    co_await net::pause(timer, milliseconds(tick_after(now_ms(), period_ms) - now_ms()));
  }
}

}  // namespace omig
