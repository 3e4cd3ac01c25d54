// SPDX-License-Identifier: Apache-2.0
#include "lib/os/proc.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <csignal>
#include <cstring>

#include "lib/image/disk_checkpoint.h"
#include "lib/os/fd.h"

namespace omig {

namespace {

// Removes everything up to and including the next `separator` from `text`, and returns what stood before it.
std::string_view take_until(std::string_view& text, char separator) {
  const size_t end = std::min(text.find(separator), text.size());
  const std::string_view part = text.substr(0, end);
  text.remove_prefix(std::min(end + 1, text.size()));
  return part;
}

// Removes the next word from `text` and returns it. The result is empty at the end of the text.
std::string_view take_word(std::string_view& text) {
  const auto is_space = [](char c) { return c == ' ' || c == '\t' || c == '\n'; };
  const char* const begin = std::find_if_not(text.data(), text.data() + text.size(), is_space);
  const char* const end = std::find_if(begin, text.data() + text.size(), is_space);
  text.remove_prefix(static_cast<size_t>(end - text.data()));
  return {begin, end};
}

// Removes a number and the `terminator` that must follow it from `text`.
bool take_number(std::string_view& text, int base, char terminator, u64* value) {
  const auto [next, code] = std::from_chars(text.data(), text.data() + text.size(), *value, base);
  const auto used = static_cast<size_t>(next - text.data());
  if (code != std::errc{} || used == text.size() || *next != terminator) return false;
  text.remove_prefix(used + 1);
  return true;
}

std::optional<ProcStat> read_stat_file(const std::string& path) {
  const std::optional<std::string> line = read_kernel_file(path);
  return line ? parse_stat(*line) : std::nullopt;
}

// The line "Uid:" lists the real, effective, saved and file-system ids.
std::optional<uid_t> uid_in_column(std::string_view status, int column) {
  std::string_view ids = status_field(status, "Uid");
  for (int skipped = 0; skipped < column; ++skipped) take_word(ids);
  const std::string_view id = take_word(ids);
  return id.empty() ? std::nullopt : std::optional(leading_integer<uid_t>(id));
}

}  // namespace

std::string proc_file(pid_t pid, std::string_view name) {
  return std::string("/proc/").append(std::to_string(pid)).append("/").append(name);
}

std::string task_file(pid_t pid, pid_t tid, std::string_view name) {
  return proc_file(pid, "task/").append(std::to_string(tid)).append("/").append(name);
}

std::vector<std::string_view> split_at(std::string_view text, char separator) {
  std::vector<std::string_view> parts;
  while (!text.empty()) parts.push_back(take_until(text, separator));
  return parts;
}

std::vector<pid_t> parse_pids(std::string_view text) {
  std::vector<pid_t> pids;
  for (auto word = take_word(text); !word.empty(); word = take_word(text)) pids.push_back(leading_integer<pid_t>(word));
  return pids;
}

std::optional<ProcStat> parse_stat(std::string_view text) {
  // The name stands in parentheses and may itself contain parentheses and spaces, so the last ')' ends it.
  const size_t open = text.find('(');
  const size_t close = text.rfind(')');
  if (open == std::string_view::npos || close == std::string_view::npos || close < open) return std::nullopt;
  std::array<std::string_view, 52> fields;  // The indices are the field numbers of proc(5).
  std::string_view rest = text.substr(close + 1);
  for (size_t index = 3; index < fields.size(); ++index) fields[index] = take_word(rest);
  if (fields[41].empty()) return std::nullopt;
  const auto number = [&](size_t index) { return leading_integer<u64>(fields[index]); };
  const auto integer = [&](size_t index) { return leading_integer<int>(fields[index]); };
  constexpr u64 kPfExiting = 4;

  ProcStat stat;
  stat.pid = leading_integer<pid_t>(text);
  stat.name = text.substr(open + 1, close - open - 1);
  stat.state = fields[3].front();
  stat.ppid = integer(4);
  stat.leads_group = integer(5) == stat.pid;
  stat.foreground = integer(7) != 0 && integer(5) == integer(8);
  stat.exiting = (number(9) & kPfExiting) != 0;
  // A fatal signal leaves SIGKILL pending for each thread. One that is closing its files has PF_SIGNALED instead.
  constexpr u64 kPfSignaled = 0x400, kPfDumpCore = 0x200;
  stat.is_killed = (number(9) & (kPfSignaled | kPfDumpCore)) == kPfSignaled || (number(31) & 1 << (SIGKILL - 1)) != 0;
  constexpr u64 kPfKernelThread = 0x200000;
  stat.is_kernel_thread = (number(9) & kPfKernelThread) != 0;
  constexpr u64 kPfForkNoExec = 0x40;
  stat.is_fork = (number(9) & kPfForkNoExec) != 0;
  stat.minor_faults = number(10);
  stat.reaped_faults = number(11);
  stat.reaped_ticks = number(16) + number(17);
  stat.user_ticks = number(14);
  stat.system_ticks = number(15);
  stat.cpu_ticks = stat.user_ticks + stat.system_ticks;
  stat.threads = static_cast<u32>(number(20));
  stat.start_ticks = number(22);
  stat.rss_bytes = number(24) * kPageSize;
  stat.last_cpu = integer(39);
  stat.rt_policy = static_cast<u32>(number(41));
  stat.layout = {.start_code = number(26),
                 .end_code = number(27),
                 .start_stack = number(28),
                 .start_data = number(45),
                 .end_data = number(46),
                 .start_brk = number(47),
                 .arg_start = number(48),
                 .arg_end = number(49),
                 .env_start = number(50),
                 .env_end = number(51)};
  return stat;
}

std::optional<ProcStat> read_raw_stat(pid_t pid) { return read_stat_file(proc_file(pid, "stat")); }

std::optional<ProcStat> read_thread_stat(pid_t pid, pid_t tid) { return read_stat_file(task_file(pid, tid, "stat")); }

std::optional<ProcStat> read_stat(pid_t pid) {
  auto stat = read_raw_stat(pid);
  if (!stat || !stat->exiting || stat->threads <= 1) return stat;
  for (const pid_t tid : list_tids(pid)) {
    const auto thread = read_thread_stat(pid, tid);
    if (!thread || thread->exiting) continue;
    stat->state = thread->state;
    stat->exiting = false;
    stat->living_tid = tid;
    stat->rss_bytes = thread->rss_bytes;
    break;
  }
  return stat;
}

std::string read_status(pid_t pid) { return read_kernel_file(proc_file(pid, "status")).value_or(""); }

// The kernel writes statm much faster than status.
u64 anonymous_bytes_of(pid_t pid) {
  const std::string text = read_kernel_file(proc_file(pid, "statm")).value_or("");
  const std::vector<std::string_view> pages = split_at(text, ' ');
  return pages.size() < 3 ? 0 : (leading_integer<u64>(pages[1]) - leading_integer<u64>(pages[2])) * kPageSize;
}

std::string read_thread_status(pid_t pid, pid_t tid) {
  return read_kernel_file(task_file(pid, tid, "status")).value_or("");
}

std::string_view status_field(std::string_view status, std::string_view name) {
  for (size_t at = 0; (at = status.find(name, at)) != std::string_view::npos; ++at) {
    std::string_view rest = status.substr(at + name.size());
    if ((at > 0 && status[at - 1] != '\n') || !rest.starts_with(':')) continue;
    const std::string_view line = take_until(rest, '\n').substr(1);
    return line.substr(std::min(line.find_first_not_of(" \t"), line.size()));
  }
  return {};
}

std::vector<pid_t> namespace_pids(std::string_view status) { return parse_pids(status_field(status, "NSpid")); }

std::optional<uid_t> real_uid(std::string_view status) { return uid_in_column(status, 0); }

std::optional<uid_t> effective_uid(std::string_view status) { return uid_in_column(status, 1); }

std::vector<u32> status_ids(std::string_view status, std::string_view name) {
  std::vector<u32> ids;
  std::string_view rest = status_field(status, name);
  for (auto word = take_word(rest); !word.empty(); word = take_word(rest)) ids.push_back(leading_integer<u32>(word));
  return ids;
}

bool is_checkpoint_file(std::string_view path) {
  return path.contains(kCheckpointName) && path.ends_with(" (deleted)");
}

std::optional<MappingLine> parse_mapping_line(std::string_view line) {
  MappingLine mapping;
  if (!take_number(line, 16, '-', &mapping.start) || !take_number(line, 16, ' ', &mapping.end) || line.size() < 5)
    return std::nullopt;
  mapping.readable = line[0] == 'r';
  mapping.writable = line[1] == 'w';
  mapping.executable = line[2] == 'x';
  mapping.shared = line[3] == 's';
  line.remove_prefix(5);
  u64 major_number = 0;
  u64 minor_number = 0;
  if (!take_number(line, 16, ' ', &mapping.offset) || !take_number(line, 16, ':', &major_number) ||
      !take_number(line, 16, ' ', &minor_number))
    return std::nullopt;
  mapping.device = makedev(static_cast<unsigned>(major_number), static_cast<unsigned>(minor_number));
  const auto [next, code] = std::from_chars(line.data(), line.data() + line.size(), mapping.inode);
  if (code != std::errc{}) return std::nullopt;
  line.remove_prefix(static_cast<size_t>(next - line.data()));
  mapping.path = line.substr(std::min(line.find_first_not_of(' '), line.size()));
  // A checkpoint's file stands for private memory.
  if (mapping.shared && is_checkpoint_file(mapping.path)) mapping.shared = false;
  return mapping;
}

std::string as_in_maps(std::string path) {
  for (size_t at = 0; (at = path.find('\n', at)) != std::string::npos;) path.replace(at, 1, "\\012");
  return path;
}

// This calls getdents64 directly, which saves the fstat and the 32 KiB allocation of opendir.
std::vector<pid_t> list_numbers(const std::string& directory) {
  std::vector<pid_t> numbers;
  const Fd fd(open(directory.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (!fd) return numbers;
  alignas(dirent64) char entries[16384];
  for (ssize_t got = 0; (got = getdents64(fd.get(), entries, sizeof entries)) > 0;) {
    for (const char* entry = entries; entry < entries + got;) {
      const std::string_view name = entry + offsetof(dirent64, d_name);
      pid_t number = 0;
      const auto [next, code] = std::from_chars(name.data(), name.data() + name.size(), number);
      if (code == std::errc{} && next == name.data() + name.size()) numbers.push_back(number);
      decltype(dirent64::d_reclen) length = 0;
      std::memcpy(&length, entry + offsetof(dirent64, d_reclen), sizeof length);
      entry += length;
    }
  }
  return numbers;
}

std::vector<pid_t> list_pids() { return list_numbers("/proc"); }

// The directory has two links more than the process has threads, and listing it costs four times as much as asking.
std::vector<pid_t> list_tids(pid_t pid) {
  const std::string directory = proc_file(pid, "task");
  struct stat status{};
  return stat(directory.c_str(), &status) == 0 && status.st_nlink == 3 ? std::vector{pid} : list_numbers(directory);
}

std::vector<pid_t> list_children(pid_t pid, pid_t tid) {
  return parse_pids(read_file(task_file(pid, tid, "children")));
}

bool any_in_subtree(pid_t root, const std::function<bool(pid_t)>& test) {
  for (std::vector<pid_t> left{root}; !left.empty();) {
    const pid_t next = left.back();
    left.pop_back();
    if (test(next)) return true;
    for (const pid_t tid : list_tids(next)) left.append_range(list_children(next, tid));
  }
  return false;
}

const std::string& boot_id() {
  static const std::string id = read_file("/proc/sys/kernel/random/boot_id", 64);
  return id;
}

// A line is the name, tabs, a colon, a blank and the value.
std::string_view cpuinfo_field(std::string_view cpuinfo, std::string_view name) {
  while (!cpuinfo.empty()) {
    std::string_view line = take_until(cpuinfo, '\n');
    const std::string_view key = take_until(line, ':');
    if (key.substr(0, key.find_last_not_of(" \t") + 1) == name) return line.substr(line.starts_with(' ') ? 1 : 0);
  }
  return {};
}

const std::vector<std::string>& cpu_flags() {
  static const std::vector<std::string> flags = [] {
    const std::string cpuinfo = read_file("/proc/cpuinfo", 64 << 10);
    const std::vector<std::string_view> words = split_at(cpuinfo_field(cpuinfo, "flags"), ' ');
    std::vector<std::string> sorted(words.begin(), words.end());
    std::ranges::sort(sorted);
    return sorted;
  }();
  return flags;
}

std::optional<std::string> environment_variable(std::string_view environ_block, std::string_view name) {
  while (!environ_block.empty()) {
    const std::string_view entry = take_until(environ_block, '\0');
    if (entry.size() > name.size() && entry.starts_with(name) && entry[name.size()] == '=')
      return std::string(entry.substr(name.size() + 1));
  }
  return std::nullopt;
}

bool preloads_libomig(std::string_view environ_block) {
  return environment_variable(environ_block, "LD_PRELOAD").value_or("").contains("libomig");
}

}  // namespace omig
