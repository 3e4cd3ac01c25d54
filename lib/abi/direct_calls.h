// SPDX-License-Identifier: Apache-2.0
// Direct calls: libomig.so has the guest's own kernel execute a few calls that programs make in loops, because a trap
// costs many times as much (docs/internals/calls.md). A program keeps its library for life, so nothing here may change.
// This header is freestanding.
#pragma once

#include "lib/base/types.h"

namespace omig::direct {

// The filter lets a call through if its first argument has this in the upper half, which the kernel ignores.
inline constexpr u64 kMark = 0xd1ec7ca1ULL << 32, kMarkMask = ~0ULL << 32;

inline constexpr u64 kSendFlags = 0x4000;     // MSG_NOSIGNAL
inline constexpr u64 kMostBytes = 16U << 10;  // A socket takes all of such a write or nothing.

// With these, the mark is in the advice of madvise. They tell whether memory can be used without a fault.
inline constexpr u64 kPopulateRead = kMark | 22, kPopulateWrite = kMark | 23;

// `lock orq $0, (%rdi)` changes nothing, but faults on remote memory. With one of these in rdx, the host may take it
// for sem_trywait or sem_post. It then leaves the semaphore's earlier value in rdx.
inline constexpr u64 kTakeSemaphore = kMark | 0x73656d2d, kPostSemaphore = kMark | 0x73656d2b;
inline constexpr u32 kMostSemaphoreValue = 0x7fffffff;

// What a CPU clock has counted before the guest's kernel began to count.
struct ClockOffset {
  u64 ns;
  u64 check;  // This is `ns ^ clock_key()`, so a half-written entry belongs to nobody.
};

// `tid` is 0 for the whole process.
constexpr u64 clock_key(u64 pid, u64 tid) { return (pid << 32 | tid) * 0x9e3779b97f4a7c15; }

// What the host has last answered to getrusage(RUSAGE_SELF), less what the guest's kernel had counted.
struct UsageOffset {
  i64 user_ns, least_user_ns, least_system_ns;
  i64 counts[14];  // NOLINT(modernize-avoid-c-arrays): These are the fields from ru_maxrss on.
};

// The whole answer to getrusage(RUSAGE_CHILDREN). It holds until the process next waits for a child.
struct ChildrenUsage {
  u64 words[18];  // NOLINT(modernize-avoid-c-arrays): There is no C++ library here.
  u64 check;      // This is `checksum()`, so a half-read entry belongs to nobody.

  constexpr u64 checksum(u64 pid) const {
    u64 sum = clock_key(pid, 0);
    for (const u64 word : words) sum = 31 * sum + word;
    return sum | 1;
  }
};

// The host writes this where a process at home has its anchor. It starts empty on each node, and the host never reads
// it.
struct GuestPage {
  static constexpr u64 kClocks = 128;
  static constexpr u64 clock_index(u64 tid) { return tid == 0 ? 0 : 1 + tid % (kClocks - 1); }

  u64 anchor_magic;  // It stays 0.
  u32 channel_end;   // This is one more than the descriptor that has last had a write channel.
  u32 usage_pid;     // `usage` is of this process, and not of its parent.
  UsageOffset usage;
  ClockOffset clocks[kClocks];  // NOLINT(modernize-avoid-c-arrays): There is no C++ library here.
  u32 reserved;                 // It stays 0, or some libraries would read from a socket.
  // The host takes `readlink(path, buffer, 0, kMark)`, which any kernel refuses with EINVAL, for a call of realpath.
  u32 resolves_paths;
  u32 has_raised;           // A thread has sent itself a signal on this node.
  u32 has_delegation_area;  // The host shares that with this very process (delegation.h).
  u32 serves_semaphores;    // The process uses remote memory, and its host knows kTakeSemaphore.
  ChildrenUsage children;
};
static_assert(sizeof(GuestPage) <= kPageSize);

}  // namespace omig::direct
