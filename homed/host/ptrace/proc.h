// SPDX-License-Identifier: Apache-2.0
// What a host derives from /proc, on top of lib/os/proc.h: mappings, threads, signal masks, memory map pointers.
#pragma once

#include <signal.h>
#include <sys/resource.h>
#include <sys/types.h>

#include <optional>
#include <span>
#include <string>
#include <vector>

#include "lib/image/image.h"
#include "lib/os/file.h"
#include "lib/os/proc.h"

namespace omig::host {

struct MapsLine {
  u64 start = 0, end = 0, offset = 0;
  u32 prot = 0;
  bool shared = false;
  u64 device = 0, inode = 0;
  std::string path;
  bool deleted = false;
  bool is_of_checkpoint = false;
};

// Empty when the process is gone.
std::vector<MapsLine> read_maps(pid_t pid);
// The same of its text. A line that is cut short (its process died while we read) is left out.
std::vector<MapsLine> parse_maps(std::string_view text);
// Returns how many bytes from this address on are in mappings that have one of these protections.
u64 accessible_bytes(std::span<const MapsLine> maps, u64 address, u64 bytes, u32 protections);

// All tids, the leader first. Empty when the process is gone.
std::vector<pid_t> read_tasks(pid_t pid);

// Everything but brk, which only the process itself knows exactly.
std::optional<image::MmMap> read_mm(pid_t pid);

struct SignalMasks {
  u64 pending = 0, shared_pending = 0, blocked = 0, ignored = 0, caught = 0;

  u64 unblocked_pending() const { return (pending | shared_pending) & ~blocked; }
};
// From an open /proc/PID/task/TID/status, which stays valid while the thread lives.
std::optional<SignalMasks> read_masks(int status_fd);
int open_status(pid_t pid, pid_t tid);
inline constexpr u64 kIgnoredByDefault =
    1ull << (SIGCHLD - 1) | 1ull << (SIGURG - 1) | 1ull << (SIGWINCH - 1) | 1ull << (SIGCONT - 1);
// Those that no handler takes and whose default is to be ignored: the kernel drops them when their turn comes. They are
// queued all the same while the program is traced.
inline u64 unwanted_signals(const SignalMasks& masks) { return masks.ignored | (kIgnoredByDefault & ~masks.caught); }
// A signal that the kernel will drop does not count.
inline bool has_deliverable_signal(const SignalMasks& masks) {
  return (masks.unblocked_pending() & ~unwanted_signals(masks)) != 0;
}

// The innermost pid of a task: what it is in its own pid namespace.
pid_t inner_pid(pid_t tid);

// utime + stime of a process in milliseconds.
u64 cpu_ms(pid_t pid);
struct CpuTicks {
  u64 user = 0, system = 0;
};
CpuTicks cpu_ticks(pid_t pid, pid_t tid);  // of a thread; tid 0: of the process
pid_t parent_of(pid_t pid);                // 0: it is gone
u64 rss_bytes(pid_t pid);
char task_state(pid_t pid);
// Of a thread that its tracer has stopped: whether it still is. Only SIGKILL ends that stop, and it does so before any
// memory is taken away (mm/oom_kill.c, __oom_kill_process).
inline bool is_still_frozen(pid_t tid) { return task_state(tid) == 't'; }
bool has_ended(pid_t pid, pid_t tid);  // a thread that is gone, or is nothing but a name any more
uid_t owner_of(pid_t pid);

// Returns the faults in the text of a stat file.
image::MemoryUse faults_in(std::string_view stat);

// As far as the process' hard limit there allows.
void set_limit(pid_t pid, __rlimit_resource resource, image::Limit wanted);

}  // namespace omig::host
