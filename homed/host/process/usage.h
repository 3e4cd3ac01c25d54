// SPDX-License-Identifier: Apache-2.0
// CPU time of processes that move (lib/image/usage.h has the whole picture).
#pragma once

#include <sys/resource.h>
#include <sys/time.h>
#include <sys/types.h>

#include <mutex>
#include <span>
#include <string>
#include <vector>

#include "lib/base/error.h"
#include "lib/image/image.h"
#include "lib/image/ledger.h"
#include "lib/os/cpu_clock.h"

namespace omig::host {

u64 to_ticks(u64 ns);  // as times(2) and /proc count
u64 to_ns(const timeval& t);

// What this kernel has counted for a process (a zombie included) or one of its threads. Zero when it is gone.
image::CpuTime process_cpu(pid_t pid);
image::CpuTime thread_cpu(pid_t pid, pid_t tid);

// The clocks of a process or thread on this node: what it has used here, and what it has been told before.
class CpuMeter {
 public:
  // All threads of a host may ask.
  // `here`: what this kernel has counted so far; all of it is ours (restoring it), not the program's.
  void start(const image::CpuTime& shown, const image::CpuTime& unrecorded, const image::CpuTime& here);
  // Given the kernel's present figure: what the program has used all over. Never goes back.
  image::CpuTime shown(const image::CpuTime& here);
  image::CpuTime unrecorded(const image::CpuTime& here) const;
  void recorded(const image::CpuTime& here);
  // Returns `shown` and `here` of its start.
  std::pair<image::CpuTime, image::CpuTime> origin() const;

 private:
  mutable std::mutex mutex_;
  image::CpuTime base_, unrecorded_, started_at_, recorded_at_, last_;
};

// Of a process at home, frozen or not, for its departure: what it has used here and on other nodes, its limits, its
// ancestors. `state_dir`: where the ledger is; `ledger`: its own file there.
image::Account open_account(pid_t pid, const std::string& state_dir, std::span<const image::UsageRecord> ledger);
// The same of one thread, with what the ledger says of it.
image::CpuTime shown_at_home(pid_t pid, pid_t tid, std::span<const image::UsageRecord> ledger);

// Returns the body of a wire::Account frame that appends the bytes to files at home. A NUL ends each of the paths.
std::vector<u8> append_frame(std::span<const std::byte> bytes, std::string_view paths);
// The body of a wire::Account frame: these records, for everybody whom they concern.
std::vector<u8> account_frame(const image::Account& account, std::span<const image::UsageRecord> records);
// A record of `pid` (its thread `tid`), with the account's ancestors.
image::UsageRecord record_of(const image::Account& account, i32 pid, i32 tid, const image::CpuTime& used);
// The account of a child that it forks away from home.
image::Account account_of_child(const image::Account& parent, i32 parent_pid);

// Gives a guest as much CPU time as other nodes have left of its limit. `shown`: what it has used all over; `here`:
// what this kernel has counted, and holds against the limit.
void apply_cpu_limit(pid_t guest, const image::Account& account, const image::CpuTime& shown,
                     const image::CpuTime& here);
// The guest gets less than its program's limits, by what a deputy with so many threads needs.
void apply_memory_limits(pid_t guest, const image::Account& account, u64 threads);
// Whether a SIGKILL may be that of its limit of CPU time.
bool is_near_cpu_limit(const image::Account& account, const image::CpuTime& shown);
// It has less than its limit at home, which is what a child has there.
bool cpu_limit_is_a_rest(pid_t guest, const image::Account& account);

// A guest cannot be given more than homed's own hard limit. Fails if that is below this soft limit of a program.
Expected<> check_node_allows(u32 resource, u64 soft, const std::string& node);

}  // namespace omig::host
