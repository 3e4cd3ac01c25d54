// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/proc.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>

namespace omig::host {

namespace {

MapsLine owned_copy(const MappingLine& parsed) {
  constexpr std::string_view kDeleted = " (deleted)";
  MapsLine line;
  line.start = parsed.start;
  line.end = parsed.end;
  line.offset = parsed.offset;
  line.prot =
      (parsed.readable ? PROT_READ : 0) | (parsed.writable ? PROT_WRITE : 0) | (parsed.executable ? PROT_EXEC : 0);
  line.shared = parsed.shared;
  line.device = parsed.device;
  line.inode = parsed.inode;
  line.deleted = parsed.path.size() > kDeleted.size() && parsed.path.ends_with(kDeleted);
  line.is_of_checkpoint = is_checkpoint_file(parsed.path);
  line.path = parsed.path.substr(0, parsed.path.size() - (line.deleted ? kDeleted.size() : 0));
  return line;
}

}  // namespace

std::vector<MapsLine> read_maps(pid_t pid) { return parse_maps(read_file(proc_file(pid, "maps"), 64u << 20)); }

std::vector<MapsLine> parse_maps(std::string_view text) {
  std::vector<MapsLine> lines;
  for (size_t end; (end = text.find('\n')) != std::string_view::npos; text.remove_prefix(end + 1)) {
    const auto line = parse_mapping_line(text.substr(0, end));
    if (line && line->start < line->end) lines.push_back(owned_copy(*line));
  }
  return lines;
}

std::vector<pid_t> read_tasks(pid_t pid) {
  std::vector<pid_t> tids = list_tids(pid);
  std::sort(tids.begin(), tids.end());
  if (const auto leader = std::find(tids.begin(), tids.end(), pid); leader != tids.end()) {
    std::rotate(tids.begin(), leader, leader + 1);
  }
  return tids;
}

std::optional<image::MmMap> read_mm(pid_t pid) {
  const auto stat = read_raw_stat(pid);
  if (!stat) return std::nullopt;
  image::MmMap mm;
  mm.start_code = stat->layout.start_code;
  mm.end_code = stat->layout.end_code;
  mm.start_stack = stat->layout.start_stack;
  mm.start_data = stat->layout.start_data;
  mm.end_data = stat->layout.end_data;
  mm.start_brk = stat->layout.start_brk;
  mm.arg_start = stat->layout.arg_start;
  mm.arg_end = stat->layout.arg_end;
  mm.env_start = stat->layout.env_start;
  mm.env_end = stat->layout.env_end;
  mm.brk = mm.start_brk;
  return mm;
}

int open_status(pid_t pid, pid_t tid) { return open(task_file(pid, tid, "status").c_str(), O_RDONLY | O_CLOEXEC); }

std::optional<SignalMasks> read_masks(int status_fd) {
  char text[8192];
  const ssize_t got = pread(status_fd, text, sizeof text, 0);
  if (got <= 0) return std::nullopt;
  std::string_view rest(text, static_cast<size_t>(got));
  SignalMasks masks;
  // In the kernel's order, so that each search goes on where the last one ended.
  const std::pair<std::string_view, u64*> wanted[] = {{"SigPnd", &masks.pending},
                                                      {"ShdPnd", &masks.shared_pending},
                                                      {"SigBlk", &masks.blocked},
                                                      {"SigIgn", &masks.ignored},
                                                      {"SigCgt", &masks.caught}};
  for (const auto& [name, mask] : wanted) {
    const std::string_view value = status_field(rest, name);
    if (value.empty()) return std::nullopt;
    *mask = leading_integer<u64>(value, 16);
    rest.remove_prefix(static_cast<size_t>(value.data() - rest.data()));
  }
  return masks;
}

pid_t inner_pid(pid_t tid) {
  const std::vector<pid_t> pids = namespace_pids(read_status(tid));
  return pids.empty() ? -1 : pids.back();
}

CpuTicks cpu_ticks(pid_t pid, pid_t tid) {
  const auto stat = tid == 0 ? read_raw_stat(pid) : read_thread_stat(pid, tid);
  return stat ? CpuTicks{stat->user_ticks, stat->system_ticks} : CpuTicks{};
}

u64 cpu_ms(pid_t pid) {
  const CpuTicks ticks = cpu_ticks(pid, 0);
  return (ticks.user + ticks.system) * 1000 / static_cast<u64>(sysconf(_SC_CLK_TCK));
}

pid_t parent_of(pid_t pid) {
  const auto stat = read_raw_stat(pid);
  return stat ? stat->ppid : 0;
}

u64 rss_bytes(pid_t pid) {
  const auto stat = read_raw_stat(pid);
  return stat ? stat->rss_bytes : 0;
}

uid_t owner_of(pid_t pid) {
  struct stat st {};
  return stat(proc_file(pid, "").c_str(), &st) == 0 ? st.st_uid : static_cast<uid_t>(-1);
}

char task_state(pid_t pid) {
  const auto stat = read_raw_stat(pid);
  return stat ? stat->state : 0;
}

bool has_ended(pid_t pid, pid_t tid) {
  const auto stat = tid == 0 ? read_raw_stat(pid) : read_thread_stat(pid, tid);
  return !stat || stat->state == 'Z' || stat->state == 'X';
}

void set_limit(pid_t pid, __rlimit_resource resource, image::Limit wanted) {
  rlimit limit{};
  if (prlimit(pid, resource, nullptr, &limit) != 0) return;
  limit.rlim_max = std::min<rlim_t>(wanted.hard, limit.rlim_max);
  limit.rlim_cur = std::min<rlim_t>(wanted.soft, limit.rlim_max);
  prlimit(pid, resource, &limit, nullptr);
}

image::MemoryUse faults_in(std::string_view stat) {
  constexpr size_t kMinor = 8;  // These count the blanks behind the name.
  constexpr size_t kMajor = 10;
  const std::vector<std::string_view> fields = split_at(stat.substr(stat.rfind(')') + 1), ' ');
  if (fields.size() <= kMajor) return {};
  return {leading_integer<u64>(fields[kMinor]), leading_integer<u64>(fields[kMajor])};
}

u64 accessible_bytes(std::span<const MapsLine> maps, u64 address, u64 bytes, u32 protections) {
  u64 end = address;
  for (const MapsLine& line : maps)
    if (line.start <= end && end < line.end && (line.prot & protections) != 0) end = line.end;
  return std::min(end - address, bytes);
}

}  // namespace omig::host
