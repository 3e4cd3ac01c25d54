// SPDX-License-Identifier: Apache-2.0
// Sleeps, and CPU time as a guest sees it: what its kernel here counts, behind what it has used before
// (lib/image/usage.h). Its children are home's, and what those have used on other nodes stands in home's ledger.
#include <fmt/format.h>
#include <sys/syscall.h>
#include <sys/times.h>
#include <sys/wait.h>

#include "homed/host/syscall/guest_page.h"
#include "homed/host/syscall/handlers.h"
#include "lib/base/timeval.h"
#include "lib/os/proc.h"

namespace omig::host::handlers {
namespace {

constexpr u64 kNsPerSecond = 1'000'000'000;

void set_cpu(rusage* usage, const image::CpuTime& used) {
  usage->ru_utime = to_timeval(used.user_ns);
  usage->ru_stime = to_timeval(used.system_ns);
}

void add_children(const Request& request, u64 usage_at, const ChildrenUse& children) {
  image::CpuTime used = children.cpu;
  std::optional<rusage> usage = request.read<rusage>(usage_at);
  if (!usage) return;
  used += {to_ns(usage->ru_utime), to_ns(usage->ru_stime)};
  set_cpu(&*usage, used);
  add_memory(&*usage, children.memory);
  request.write(usage_at, *usage);
}

bool still_holds(const Request& request, const KnownAnswer& known) {
  return !known.output.empty() && request.guest().cache.is_on() &&
         known.seen.knowledge == request.guest().cache.news().knowledge();
}

rusage usage_in(const KnownAnswer& known) {
  rusage usage{};
  std::memcpy(&usage, known.output.data(), sizeof usage);
  return usage;
}

// An unchanged answer is no news.
void remember_children(Request& request) {
  const std::optional<rusage> usage = request.read<rusage>(request.args[1]);
  if (!usage) return;
  const std::span<const u8> bytes = bytes_of(*usage);
  KnownAnswer& known = request.thread.children_usage;
  request.is_quiet = std::ranges::equal(bytes, known.output);
  known = {0, {bytes.begin(), bytes.end()}, request.asked};
}

image::CpuTime cpu_of(GuestThread& thread) { return thread.cpu.shown(thread_cpu(thread.guest->pid, thread.tid)); }

// Takes a deputy's usage. Only the faults of whole processes are carried from node to node.
rusage with_use_here(GuestThread& thread, rusage usage) {
  const auto faults = faults_in(read_file(task_file(thread.guest->pid, thread.tid, "stat")));
  set_cpu(&usage, cpu_of(thread));
  add_memory(&usage, {faults.minor_faults, faults.major_faults, thread.guest->memory_use.elsewhere().peak_kib});
  return usage;
}

std::set<i32> reaped_children(Deputy& home, std::span<const image::UsageRecord> records, i32 pid) {
  std::set<i32> children;
  std::vector<DeputyCall> probes;
  for (const image::UsageRecord& record : records)
    if (const i32 child = image::concerns_through(record, pid);
        child != 0 && child != pid && children.insert(child).second)
      probes.push_back({SYS_waitid, {int{P_PID}, child, 0, image::kChildProbeFlags, 0}});
  const std::vector<long> results = home.execute_all(probes);
  for (size_t i = 0; i < probes.size(); ++i)
    if (results[i] != -ECHILD) children.erase(static_cast<i32>(probes[i].arguments[1].value));
  return children;
}

}  // namespace

ChildrenUse children_elsewhere(const Request& request, i32 only_child) {
  const i32 pid = request.guest().home_pid.value;
  const std::string ledger =
      request.home.read_file(fmt::format("{}/{}", request.guest().header.account.directory, pid));
  const std::vector<image::UsageRecord> records = image::parse_ledger(ledger);
  const std::set<i32> counted = only_child != 0 ? std::set{only_child} : reaped_children(request.home, records, pid);
  ChildrenUse sum;
  bool has_counted = false;
  for (const image::UsageRecord& record : records) {
    const i32 child = image::concerns_through(record, pid);
    if (std::exchange(has_counted, false) && record.pid == image::kMemoryRecord)
      sum.memory.add(image::memory_in(record));
    has_counted = counted.contains(child);
    if (has_counted) sum.cpu += record.used;
  }
  return sum;
}

// A negative clock names a process or thread and a kind (include/linux/posix-timers_types.h). The deputy answers for
// other processes' clocks.
Verdict cpu_clock(Request& request) {
  constexpr i32 kPerThread = 4;
  constexpr i32 kKindMask = 3;
  constexpr i32 kUserOnly = 1;
  constexpr i32 kOfFile = 3;
  const i32 clock = request.int_arg(0);
  if (clock >= 0 && clock != CLOCK_PROCESS_CPUTIME_ID && clock != CLOCK_THREAD_CPUTIME_ID) return Verdict::run_here();
  Guest& guest = request.guest();
  const HomeTid named{clock < 0 ? ~(clock >> 3) : 0};
  const bool of_thread = clock < 0 ? (clock & kPerThread) != 0 : clock == CLOCK_THREAD_CPUTIME_ID;
  const auto thread = of_thread && named.value != 0 ? guest.thread(named) : request.thread.shared_from_this();
  const bool of_another = of_thread ? !thread : named.value != 0 && named != guest.home_pid;
  if (of_another || (clock < 0 && (clock & kKindMask) == kOfFile)) return Verdict::forward();
  if (clock >= 0) publish_clocks(request);
  const image::CpuTime used = of_thread ? cpu_of(*thread) : guest.cpu_time();
  const u64 ns = clock < 0 && (clock & kKindMask) == kUserOnly ? used.user_ns : used.total_ns();
  const timespec value{static_cast<time_t>(ns / kNsPerSecond), static_cast<long>(ns % kNsPerSecond)};
  return Verdict::answer(request.write(request.args[1], value) ? 0 : -EFAULT);
}

// Runtimes wait for their own threads in steps of microseconds (Go's sysmon, Java's safepoints), and the way home takes
// longer than that. A signal or a freeze waits for the end of such a sleep.
Verdict sleep(Request& request) {
  constexpr long kShortNs = 1'000'000;
  const RestartState& restart = request.thread.restart;
  const bool by_clock = request.row.nr == SYS_clock_nanosleep;
  if (by_clock && (request.int_arg(0) < 0 || request.int_arg(0) == CLOCK_PROCESS_CPUTIME_ID))
    return Verdict::go_home("it sleeps until CPU time has been used");  // The deputy's clocks stand still.
  if (restart.wait_deadline_ns != 0 || restart.at_home ||
      (by_clock && static_cast<u32>(request.args[0]) > CLOCK_MONOTONIC))
    return Verdict::forward();
  const auto time = request.read<timespec>(request.args[by_clock ? 2 : 0]);
  if (!time || time->tv_sec != 0 || time->tv_nsec < 0 || time->tv_nsec > kShortNs) return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  clock_nanosleep(CLOCK_MONOTONIC, 0, &*time, nullptr);
  return Verdict::answer(0);
}

// After a local wait the kernel restarts it by itself. A sleep that began at home is finished by the deputy.
Verdict restart(Request& request) { return request.thread.restart.at_home ? Verdict::forward() : Verdict::run_here(); }

// The garbage collectors of Java and others ask for their thread's CPU time all the time.
Verdict thread_usage(Request& request) {
  constexpr std::chrono::milliseconds kFresh{100};
  GuestThread& thread = request.thread;
  if (request.int_arg(0) == RUSAGE_CHILDREN &&
      !request.guest().known_times.has_waited_since(thread.children_usage.seen.since)) {
    const rusage usage = usage_in(thread.children_usage);
    publish_children_usage(request, usage);
    return Verdict::answer(request.write(request.args[1], usage) ? 0 : -EFAULT);
  }
  if (const KnownAnswer& known = thread.process_usage; request.int_arg(0) == RUSAGE_SELF &&
                                                       still_holds(request, known) &&
                                                       SteadyClock::now() - known.seen.since <= kFresh) {
    rusage usage = usage_in(known);
    set_cpu(&usage, request.guest().cpu_time());
    add_memory(&usage, request.guest().memory_use.elsewhere());
    return Verdict::answer(request.write(request.args[1], usage) ? 0 : -EFAULT);
  }
  if (request.int_arg(0) != RUSAGE_THREAD || SteadyClock::now() - thread.usage_since > kFresh)
    return Verdict::forward();
  return Verdict::answer(request.write(request.args[1], with_use_here(thread, thread.usage)) ? 0 : -EFAULT);
}

Verdict after_rusage(Request& request, i64 result) {
  const i32 who = request.int_arg(0);
  if (result != 0) return Verdict::answer(result);
  if (who == RUSAGE_CHILDREN) {
    if (!request.may_block) return Verdict::needs_worker();
    add_children(request, request.args[1], children_elsewhere(request));
    remember_children(request);
  } else if (std::optional<rusage> usage = request.read<rusage>(request.args[1])) {
    if (who == RUSAGE_SELF) {
      const std::span<const u8> bytes = bytes_of(*usage);
      request.thread.process_usage = {0, {bytes.begin(), bytes.end()}, request.asked};
      request.is_quiet = true;
      publish_usage(request, *usage);
      set_cpu(&*usage, request.guest().cpu_time());
      add_memory(&*usage, request.guest().memory_use.elsewhere());
    } else {
      request.thread.usage = *usage;
      request.thread.usage_since = SteadyClock::now();
      usage = with_use_here(request.thread, *usage);
    }
    request.write(request.args[1], *usage);
  }
  return Verdict::answer(result);
}

Verdict times(Request& request) {
  tms times{};
  const std::optional<i64> ticks = request.guest().known_times.get(&times);
  if (!ticks) return Verdict::forward();
  const image::CpuTime own = request.guest().cpu_time();
  times.tms_utime = static_cast<clock_t>(to_ticks(own.user_ns));
  times.tms_stime = static_cast<clock_t>(to_ticks(own.system_ns));
  return Verdict::answer(request.args[0] == 0 || request.write(request.args[0], times) ? *ticks : -EFAULT);
}

Verdict after_times(Request& request, i64 result) {
  std::optional<tms> times = request.args[0] != 0 ? request.read<tms>(request.args[0]) : std::nullopt;
  if (!times) return Verdict::answer(result);
  if (!request.may_block) return Verdict::needs_worker();
  const image::CpuTime own = request.guest().cpu_time();
  const image::CpuTime children = children_elsewhere(request).cpu;
  times->tms_utime = static_cast<clock_t>(to_ticks(own.user_ns));
  times->tms_stime = static_cast<clock_t>(to_ticks(own.system_ns));
  times->tms_cutime += static_cast<clock_t>(to_ticks(children.user_ns));
  times->tms_cstime += static_cast<clock_t>(to_ticks(children.system_ns));
  request.write(request.args[0], *times);
  request.is_quiet = times->tms_cutime == 0 && times->tms_cstime == 0;  // Then it tells only of clocks.
  if (result != -EFAULT) request.guest().known_times.set(result, *times, request.asked.since);
  return Verdict::answer(result);
}

Verdict after_wait(Request& request, i64 result) {
  request.guest().known_times.forget();
  withdraw_children_usage(request);
  const bool by_id = request.row.nr == SYS_waitid;
  const u64 usage_at = request.args[by_id ? 4 : 3];
  if (usage_at == 0 || result < 0) return Verdict::answer(result);
  const i32 child =
      by_id ? request.read<siginfo_t>(request.args[2]).value_or(siginfo_t{}).si_pid : static_cast<i32>(result);
  if (child == 0) return Verdict::answer(result);
  if (!request.may_block) return Verdict::needs_worker();
  add_children(request, usage_at, children_elsewhere(request, child));
  return Verdict::answer(result);
}

}  // namespace omig::host::handlers
