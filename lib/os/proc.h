// SPDX-License-Identifier: Apache-2.0
// Readers and parsers for /proc/PID/{stat,status,maps,task,environ}. They run during every move, so they use neither
// streams nor a string per field.
//
// Every answer is a snapshot. The process may have ended, or its pid may have been reused, by the time the answer is
// used; only the pid and the start time together identify a process.
#pragma once

#include <sys/types.h>

#include <charconv>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "lib/base/types.h"
#include "lib/os/file.h"
#include "lib/os/kernel_files.h"

namespace omig {

std::string proc_file(pid_t pid, std::string_view name);             // /proc/PID/NAME
std::string task_file(pid_t pid, pid_t tid, std::string_view name);  // /proc/PID/task/TID/NAME

// Returns the integer at the start of `text`, after any blanks, or 0 if there is none.
template <class Integer>
Integer leading_integer(std::string_view text, int base = 10) {
  while (!text.empty() && (text.front() == ' ' || text.front() == '\t')) text.remove_prefix(1);
  Integer value{};
  std::from_chars(text.data(), text.data() + text.size(), value, base);
  return value;
}

// Returns the parts between the separators. An empty part at the end is left out.
std::vector<std::string_view> split_at(std::string_view text, char separator);

// Returns the numbers in a list separated by white space, such as cgroup.procs or task/TID/children.
std::vector<pid_t> parse_pids(std::string_view text);

// --- stat

struct ProcStat {
  pid_t pid = 0;
  std::string name;
  char state = '?';
  pid_t ppid = 0;
  pid_t living_tid = 0;     // read_stat() has taken the state from this thread, unless it is 0.
  bool exiting = false;     // The task has begun to exit, so its memory and its executable may be gone.
  bool is_killed = false;   // A signal is ending the task, and it is not dumping core.
  bool foreground = false;  // Its process group is the foreground group of its terminal.
  bool leads_group = false;
  bool is_kernel_thread = false;
  bool is_fork = false;  // It has executed no program since it was forked.
  u64 minor_faults = 0;
  u64 reaped_faults = 0;  // These page faults grow with each child that it waits for.
  u64 reaped_ticks = 0;   // This is the CPU time of those children.
  u64 user_ticks = 0, system_ticks = 0;
  u64 cpu_ticks = 0;  // The sum of both.
  u32 threads = 0;
  u64 start_ticks = 0;  // Counted from boot.
  u64 rss_bytes = 0;
  int last_cpu = 0;
  u32 rt_policy = 0;
  // The kernel hides these addresses from a reader that may not trace the process.
  struct Layout {
    u64 start_code = 0, end_code = 0, start_stack = 0, start_data = 0, end_data = 0, start_brk = 0;
    u64 arg_start = 0, arg_end = 0, env_start = 0, env_end = 0;
  } layout;
};

std::optional<ProcStat> parse_stat(std::string_view text);
// Describes the process. If its first thread has exited while others live, the state is that of a living thread.
std::optional<ProcStat> read_stat(pid_t pid);
// Returns /proc/PID/stat as it is, with the state of exactly that task. PID may be the tid of any thread.
std::optional<ProcStat> read_raw_stat(pid_t pid);
std::optional<ProcStat> read_thread_stat(pid_t pid, pid_t tid);

// --- status, and other files with lines of the form "Name: value"

// Returns its resident memory that belongs to no file, or 0 if it has gone.
u64 anonymous_bytes_of(pid_t pid);

// These return an empty text if the task has gone.
std::string read_status(pid_t pid);
std::string read_thread_status(pid_t pid, pid_t tid);
// Returns the value without its leading blanks, or an empty view if there is no such line. `name` has no colon.
std::string_view status_field(std::string_view status, std::string_view name);
// Returns the pid in each pid namespace, from the reader's inwards.
std::vector<pid_t> namespace_pids(std::string_view status);
std::optional<uid_t> real_uid(std::string_view status);
std::optional<uid_t> effective_uid(std::string_view status);
// Returns the numbers in a line such as "Uid" or "Groups".
std::vector<u32> status_ids(std::string_view status, std::string_view name);

// --- maps and smaps

// One line of the form "start-end perms offset major:minor inode   path".
struct MappingLine {
  u64 start = 0, end = 0, offset = 0;
  u64 device = 0, inode = 0;
  bool readable = false, writable = false, executable = false, shared = false;
  std::string_view path;  // Points into the line, and includes a trailing " (deleted)".
};
std::optional<MappingLine> parse_mapping_line(std::string_view line);
// Returns true if such a line's path is of a checkpoint on disk (lib/image/disk_checkpoint.h).
bool is_checkpoint_file(std::string_view path);
// Returns a path as such a line has it, with its newlines escaped.
std::string as_in_maps(std::string path);

// --- directories

// Returns the entries whose names are numbers, in the directory's order. An unreadable directory has none.
std::vector<pid_t> list_numbers(const std::string& directory);
std::vector<pid_t> list_pids();
std::vector<pid_t> list_tids(pid_t pid);
// Each child belongs to one thread of its parent.
std::vector<pid_t> list_children(pid_t pid, pid_t tid);
// Returns true if `test` holds for the process or for any of its descendants.
bool any_in_subtree(pid_t root, const std::function<bool(pid_t)>& test);

// Returns the text that differs between any two starts of a kernel, with its newline.
const std::string& boot_id();

// --- cpuinfo

// Returns the value of a line such as "model name" for the first processor, or an empty view.
std::string_view cpuinfo_field(std::string_view cpuinfo, std::string_view name);
// Returns the flags of this machine's processor, sorted.
const std::vector<std::string>& cpu_flags();

// --- environ

std::optional<std::string> environment_variable(std::string_view environ_block, std::string_view name);
bool preloads_libomig(std::string_view environ_block);

}  // namespace omig
