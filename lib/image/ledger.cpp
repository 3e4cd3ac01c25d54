// SPDX-License-Identifier: Apache-2.0
#include "lib/image/ledger.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>

#include "lib/os/proc.h"

namespace omig::image {
namespace {

constexpr i32 kCountsRecord = -2;

// Under root's homed every user may make such files, also for a process that is not his.
bool is_its_own(const struct stat& file, pid_t pid) {
  if (file.st_uid == 0 || file.st_uid == geteuid()) return true;
  const std::string status = read_file(proc_file(pid, "status"));
  return effective_uid(status) == file.st_uid || real_uid(status) == file.st_uid;
}

}  // namespace

std::vector<UsageRecord> parse_ledger(std::span<const char> bytes) {
  std::vector<UsageRecord> records(bytes.size() / sizeof(UsageRecord));
  if (!records.empty()) memcpy(records.data(), bytes.data(), records.size() * sizeof(UsageRecord));
  return records;
}

std::vector<UsageRecord> read_ledger(const std::string& state_dir, pid_t pid, off_t most_bytes, uid_t user) {
  const std::string path = state_dir + "/usage/" + std::to_string(pid);
  const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY);
  if (fd < 0) return {};
  struct stat info {};
  std::vector<char> bytes;
  if (fstat(fd, &info) == 0 && S_ISREG(info.st_mode) && (info.st_uid == user || is_its_own(info, pid))) {
    const off_t wanted = std::min(info.st_size, most_bytes);
    if (lseek(fd, 0, SEEK_HOLE) >= wanted) bytes.resize(static_cast<size_t>(wanted));
  }
  const ssize_t got = pread(fd, bytes.data(), bytes.size(), 0);
  close(fd);
  bytes.resize(static_cast<size_t>(std::max<ssize_t>(got, 0)));
  return parse_ledger(bytes);
}

CpuTime used_elsewhere(std::span<const UsageRecord> ledger, i32 pid, i32 tid) {
  CpuTime sum;
  for (const UsageRecord& record : ledger) {
    if (record.pid == pid && (tid == 0 || record.tid == tid)) sum += record.used;
  }
  return sum;
}

UsageRecord counts_record(const VisitCounts& counts) {
  const auto capped = [](u64 count) { return std::min<u64>(count, INT32_MAX); };
  return {{capped(counts.waits) << 32 | capped(counts.local_calls), counts.bytes},
          kCountsRecord,
          static_cast<i32>(capped(counts.cpu_ms))};
}

VisitCounts last_visit(std::span<const UsageRecord> ledger, i32 pid) {
  VisitCounts counts;
  i32 visitor = 0;
  for (const UsageRecord& record : ledger) {
    if (record.pid > 0) visitor = record.pid;
    if (record.pid != kCountsRecord || visitor != pid) continue;
    const u64 calls = record.used.user_ns;
    counts = {static_cast<u32>(record.tid), calls >> 32, static_cast<u32>(calls), record.used.system_ns};
  }
  return counts;
}

}  // namespace omig::image
