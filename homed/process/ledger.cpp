// SPDX-License-Identifier: Apache-2.0
#include "homed/process/ledger.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <ctime>

#include "homed/process/proc.h"
#include "lib/base/paths.h"
#include "lib/monitor/job_usage.h"

namespace omig {
namespace {

// Where all users write, somebody may make a file for another one's process.
bool is_forged(pid_t pid, uid_t maker) {
  const auto owner = effective_uid(read_status(pid));
  return maker != 0 && owner && maker != *owner;
}

bool is_to_go(const std::string& file, pid_t pid, i64 booted_s, const LedgerSweep::IsNeeded& is_needed) {
  const auto stat = read_stat(pid);
  struct stat info {};
  if (lstat(file.c_str(), &info) != 0 || !S_ISREG(info.st_mode)) return true;
  // The mark of a lost guest and the reports of hosts stay until the monitor has seen them.
  constexpr i64 kMarkLasts_s = 10;
  const bool is_for_monitor =
      file.ends_with(".lost") || file.substr(file.rfind('/') + 1).starts_with(monitor::kReportsPrefix);
  if (is_for_monitor && std::abs(time(nullptr) - info.st_mtime) < kMarkLasts_s) return false;
  if (!stat) return !is_needed(pid);
  const i64 started_s = booted_s + static_cast<i64>(stat->start_ticks) / sysconf(_SC_CLK_TCK);
  // A second of doubt: both times are whole ones.
  return info.st_mtime + 1 < started_s || is_forged(pid, info.st_uid);
}

}  // namespace

LedgerSweep::~LedgerSweep() {
  if (at_ != nullptr) closedir(at_);
}

i64 LedgerSweep::booted_at_s() {
  timespec now{}, boot{};
  clock_gettime(CLOCK_REALTIME, &now);
  clock_gettime(CLOCK_BOOTTIME, &boot);
  return now.tv_sec - boot.tv_sec;
}

void LedgerSweep::sweep(i64 booted_s) {
  booted_s_ = std::min(booted_s_, booted_s);
  if (at_ == nullptr) at_ = opendir(directory_.c_str());
  for (int i = 0; at_ != nullptr && i < kMostAtOnce; ++i) {
    const dirent* const entry = readdir(at_);
    if (entry == nullptr) {
      closedir(at_);
      at_ = nullptr;
      return;
    }
    const std::string name = entry->d_name, file = directory_ + "/" + name;
    // Of folders it takes the empty ones. What is in others is not looked at.
    if (name != "." && name != ".." && is_to_go(file, std::atoi(name.c_str()), booted_s_, is_needed_))
      remove(file.c_str());
  }
}

std::vector<image::UsageRecord> ledger_of(const std::string& state_dir, pid_t pid, uid_t user) {
  constexpr off_t kMostBytes = 1 << 20;  // homed's one thread reads it
  return image::read_ledger(state_dir, pid, kMostBytes, user);
}

u64 ledger_cpu_ms(const std::string& state_dir, pid_t pid) {
  return image::used_elsewhere(ledger_of(state_dir, pid), pid).total_ns() / 1'000'000;
}

}  // namespace omig
