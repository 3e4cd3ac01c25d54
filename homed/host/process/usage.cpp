// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/usage.h"

#include <fmt/format.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cstring>

#include "homed/host/ptrace/proc.h"
#include "homed/process/movable.h"
#include "homed/process/proc.h"
#include "lib/os/resource_limit.h"

namespace omig::host {
namespace {

constexpr u64 kSecond = 1'000'000'000;

u64 tick_ns() {
  static const u64 per_s = static_cast<u64>(sysconf(_SC_CLK_TCK));
  return kSecond / per_s;
}

// The kernel's exact total, split as its own estimate of user time says (which it gives in ticks only).
image::CpuTime split(u64 total_ns, const CpuTicks& ticks) {
  const u64 user_ns = ticks.user * tick_ns(), system_ns = ticks.system * tick_ns();
  if (total_ns == 0) return {user_ns, system_ns};
  if (user_ns + system_ns == 0) return {total_ns, 0};
  const double part = static_cast<double>(user_ns) / static_cast<double>(user_ns + system_ns);
  const u64 user = static_cast<u64>(part * static_cast<double>(total_ns));
  return {user, total_ns - user};
}

image::Limit limit_of(pid_t pid, __rlimit_resource resource) {
  const rlimit limit = read_limit(pid, resource);
  return {limit.rlim_cur, limit.rlim_max};
}

// In the middle of an exec a preloaded program has no engine, and for a moment no environment either.
bool may_read_ledger(pid_t pid) {
  if (has_engine(pid)) return true;
  const std::optional<std::string> environment = read_text_file(proc_file(pid, "environ"));
  return environment && (environment->empty() || preloads_libomig(*environment));
}

// Siblings often leave together, so what was found for a parent is used again for a moment.
void note_ancestors(pid_t parent, image::Account* account) {
  using Clock = std::chrono::steady_clock;
  constexpr std::chrono::milliseconds kKnownFor{200};
  static std::mutex mutex;  // Protects the following two.
  static image::Account known;
  static Clock::time_point known_until;
  const std::lock_guard lock(mutex);
  if (known.ancestors[0] != parent || Clock::now() > known_until) {
    known = {};
    known_until = Clock::now() + kKnownFor;
    for (u32 i = 0; i < image::kMaxAncestors && parent > 1; ++i, parent = parent_of(parent)) {
      known.ancestors[i] = parent;
      if (may_read_ledger(parent)) known.readers |= 1u << i;
    }
  }
  std::ranges::copy(known.ancestors, account->ancestors);
  account->readers = known.readers;
}

}  // namespace

u64 to_ticks(u64 ns) { return ns / tick_ns(); }

u64 to_ns(const timeval& t) { return static_cast<u64>(t.tv_sec) * kSecond + static_cast<u64>(t.tv_usec) * 1000; }

image::CpuTime process_cpu(pid_t pid) {
  const u64 total_ns = process_cpu_ns(pid).value_or(0);
  return split(total_ns, cpu_ticks(pid, 0));
}

image::CpuTime thread_cpu(pid_t pid, pid_t tid) {
  const std::string text = read_kernel_file(task_file(pid, tid, "schedstat")).value_or("");
  return split(strtoull(text.c_str(), nullptr, 10), cpu_ticks(pid, tid));
}

void CpuMeter::start(const image::CpuTime& shown, const image::CpuTime& unrecorded, const image::CpuTime& here) {
  const std::lock_guard lock(mutex_);
  base_ = last_ = shown;
  unrecorded_ = unrecorded;
  started_at_ = recorded_at_ = here;
}

// As the kernel's own cputime_adjust: the total is exact, and neither part ever goes back.
image::CpuTime CpuMeter::shown(const image::CpuTime& here) {
  const std::lock_guard lock(mutex_);
  const u64 used_ns = here.total_ns() - std::min(here.total_ns(), started_at_.total_ns());
  const u64 total_ns = std::max(base_.total_ns() + used_ns, last_.total_ns());
  u64 user_ns = std::max(base_.user_ns + here.since(started_at_).user_ns, last_.user_ns);
  user_ns = std::min(user_ns, total_ns - last_.system_ns);
  last_ = {user_ns, total_ns - user_ns};
  return last_;
}

std::pair<image::CpuTime, image::CpuTime> CpuMeter::origin() const {
  const std::lock_guard lock(mutex_);
  return {base_, started_at_};
}

void CpuMeter::recorded(const image::CpuTime& here) {
  const std::lock_guard lock(mutex_);
  unrecorded_ = {};
  recorded_at_ = here;
}

image::CpuTime CpuMeter::unrecorded(const image::CpuTime& here) const {
  const std::lock_guard lock(mutex_);
  image::CpuTime sum = unrecorded_;
  sum += here.since(recorded_at_);
  return sum;
}

image::CpuTime shown_at_home(pid_t pid, pid_t tid, std::span<const image::UsageRecord> ledger) {
  image::CpuTime sum = tid == 0 ? process_cpu(pid) : thread_cpu(pid, tid);
  sum += image::used_elsewhere(ledger, pid, tid);
  return sum;
}

image::Account open_account(pid_t pid, const std::string& state_dir, std::span<const image::UsageRecord> ledger) {
  image::Account account;
  if (state_dir.size() + 32 < sizeof account.directory)
    (state_dir + "/usage").copy(account.directory, sizeof account.directory - 1);
  account.shown = shown_at_home(pid, 0, ledger);
  account.cpu_s = limit_of(pid, RLIMIT_CPU);
  account.data_bytes = limit_of(pid, RLIMIT_DATA);
  account.address_space_bytes = limit_of(pid, RLIMIT_AS);
  account.core_bytes = limit_of(pid, RLIMIT_CORE);
  const std::string pattern = read_file("/proc/sys/kernel/core_pattern", 256);
  account.core_by_pipe = pattern.starts_with('|') || pattern.starts_with('@') ? 1 : 0;
  note_ancestors(parent_of(pid), &account);
  return account;
}

image::Account account_of_child(const image::Account& parent, i32 parent_pid) {
  image::Account account = parent;
  std::copy_n(parent.ancestors, image::kMaxAncestors - 1, account.ancestors + 1);
  account.ancestors[0] = parent_pid;
  account.readers = parent.readers << 1 | 1;
  account.shown = account.unrecorded = {};
  return account;
}

image::UsageRecord record_of(const image::Account& account, i32 pid, i32 tid, const image::CpuTime& used) {
  image::UsageRecord record;
  record.used = used;
  record.pid = pid;
  record.tid = tid;
  std::copy_n(account.ancestors, image::kMaxAncestors, record.ancestors);
  return record;
}

std::vector<u8> append_frame(std::span<const std::byte> bytes, std::string_view paths) {
  wire::Account head;
  head.paths = static_cast<u32>(std::ranges::count(paths, '\0'));
  head.bytes = static_cast<u32>(bytes.size());
  std::vector<u8> body(sizeof head + bytes.size() + paths.size());
  memcpy(body.data(), &head, sizeof head);
  memcpy(body.data() + sizeof head, bytes.data(), bytes.size());
  memcpy(body.data() + sizeof head + bytes.size(), paths.data(), paths.size());
  return body;
}

std::vector<u8> account_frame(const image::Account& account, std::span<const image::UsageRecord> records) {
  std::string paths = fmt::format("{}/{}", account.directory, records.front().pid) + '\0';
  for (u32 i = 0; i < image::kMaxAncestors && account.ancestors[i] != 0; ++i) {
    if ((account.readers >> i & 1) == 0) continue;
    paths += fmt::format("{}/{}", account.directory, account.ancestors[i]) + '\0';
  }
  return append_frame(std::as_bytes(records), paths);
}

Expected<> check_node_allows(u32 resource, u64 soft, const std::string& node) {
  for (const auto& [known, letter] :
       {std::pair(RLIMIT_CPU, 't'), {RLIMIT_DATA, 'd'}, {RLIMIT_STACK, 's'}, {RLIMIT_AS, 'v'}})
    if (resource == static_cast<u32>(known) && soft > read_limit(getpid(), known).rlim_max)
      return failure(
          ErrorCode::unfit_for_program,
          fmt::format("its ulimit -{0} is above homed's ulimit -H{0} on {1}; lower it, or raise that", letter, node));
  return {};
}

void apply_memory_limits(pid_t guest, const image::Account& account, u64 threads) {
  for (auto [resource, limit] : {std::pair(RLIMIT_DATA, account.data_bytes), {RLIMIT_AS, account.address_space_bytes}}) {
    if (limit.soft != RLIM_INFINITY) limit.soft -= std::min(limit.soft / 2, room_for_deputy(threads));
    set_limit(guest, resource, limit);
  }
}

void apply_cpu_limit(pid_t guest, const image::Account& account, const image::CpuTime& shown,
                     const image::CpuTime& here) {
  const u64 elsewhere_s = (shown.total_ns() - std::min(shown.total_ns(), here.total_ns())) / kSecond;
  const auto left = [&](u64 limit_s) {
    return limit_s == ~0ull ? limit_s : std::max<u64>(limit_s, elsewhere_s + 1) - elsewhere_s;
  };
  set_limit(guest, RLIMIT_CPU, {left(account.cpu_s.soft), left(account.cpu_s.hard)});
}

// The kernel holds a count of ticks against the limit (check_process_timers), which may be ahead of the exact time.
bool is_near_cpu_limit(const image::Account& account, const image::CpuTime& shown) {
  return shown.total_ns() / kSecond + 1 >= account.cpu_s.hard - account.cpu_s.hard / 10;
}

bool cpu_limit_is_a_rest(pid_t guest, const image::Account& account) {
  const image::Limit here = limit_of(guest, RLIMIT_CPU);
  return here.soft < account.cpu_s.soft || here.hard < account.cpu_s.hard;
}

}  // namespace omig::host
