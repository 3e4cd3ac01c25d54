// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/guest.h"
#include "lib/image/ledger.h"

namespace omig::host {

image::Account Account::get() const {
  const std::lock_guard lock(mutex_);
  return account_;
}

u64 Account::stack_limit_bytes() const {
  const std::lock_guard lock(mutex_);
  return stack_bytes_;
}

void Account::set_limit(Guest& guest, u32 resource, image::Limit limit) {
  const std::lock_guard lock(mutex_);
  if (std::ranges::count(kNoUsageLimits, resource, &UsageLimit::resource) != 0) limit_set_at_ = SteadyClock::now();
  apply_limit(guest, resource, limit);
}

bool Account::follow_home(Guest& guest, std::span<const UsageLimit> limits) {
  constexpr std::chrono::seconds kLongestWay{1};
  const std::lock_guard lock(mutex_);
  if (SteadyClock::now() - limit_set_at_ < kLongestWay) return false;
  for (const UsageLimit& each : limits) apply_limit(guest, each.resource, {each.soft, each.hard});
  return true;
}

// The mutex is held.
void Account::apply_limit(Guest& guest, u32 resource, image::Limit limit) {
  const image::CpuTime here = process_cpu(guest.pid);
  switch (resource) {
    case RLIMIT_CORE: account_.core_bytes = limit; return;
    case RLIMIT_CPU: account_.cpu_s = limit; break;
    case RLIMIT_DATA: account_.data_bytes = limit; break;
    case RLIMIT_AS: account_.address_space_bytes = limit; break;
    case RLIMIT_STACK: stack_bytes_ = limit.soft; return host::set_limit(guest.pid, RLIMIT_STACK, {limit.soft});
    default: return;
  }
  apply_cpu_limit(guest.pid, account_, guest.cpu.shown(here), here);
  apply_memory_limits(guest.pid, account_, most_threads_);
}

void Account::note_threads(pid_t guest, u64 threads) {
  const std::lock_guard lock(mutex_);
  if (threads > most_threads_) apply_memory_limits(guest, account_, most_threads_ = threads);
}

std::vector<u8> Account::settle(Guest& guest, const image::CpuTime& here) {
  std::vector<std::pair<std::shared_ptr<GuestThread>, image::CpuTime>> threads;
  for (const auto& thread : guest.threads()) threads.emplace_back(thread, thread_cpu(guest.pid, thread->tid));
  const std::lock_guard lock(mutex_);
  if (account_.directory[0] == 0) return {};
  const i32 pid = guest.home_pid.value;
  image::CpuTime all = guest.cpu.unrecorded(here);
  guest.cpu.recorded(here);
  image::CpuTime live;
  std::vector<image::UsageRecord> records;
  for (const auto& [thread, used_here] : threads) {
    const image::CpuTime used = thread->cpu.unrecorded(used_here);
    thread->cpu.recorded(used_here);
    live += used;
    if (used.total_ns() != 0) records.push_back(record_of(account_, pid, thread->home_tid.value, used));
  }
  // The records must add up to the process' figure. That was read before its threads', one of which may still have been
  // on its way out of its CPU.
  if (all.total_ns() < live.total_ns()) all = live;
  const image::CpuTime rest = all.since(live);
  constexpr size_t kMostRecords = 256;  // What would not fit is said of the process as a whole.
  if (records.empty() || records.size() >= kMostRecords)
    records.assign(all.total_ns() != 0 ? 1 : 0, record_of(account_, pid, pid, all));
  else if (rest.total_ns() != 0)
    records.push_back(record_of(account_, pid, 0, rest));
  if (records.empty()) return {};
  records.push_back(image::memory_record(guest.memory_use.take_unrecorded()));
  const u64 cpu_ms = std::max<u64>(guest.calls.work_ms(here.user_ns, here.system_ns), 1);
  records.push_back(image::counts_record({cpu_ms, guest.calls.home, guest.calls.local, guest.call_bytes}));
  return account_frame(account_, records);
}

void Account::settle_with(Guest& guest, Deputy& deputy) {
  const image::CpuTime here = process_cpu(guest.pid);
  guest.job_meter.report_to(deputy, here);
  const std::vector<u8> body = settle(guest, here);
  if (!body.empty()) deputy.tell(wire::Type::account, body);
}

}  // namespace omig::host
