// SPDX-License-Identifier: Apache-2.0
// What a host and omig-stub say to each other, by which descriptors; and how many may live in a host's sandboxes.
#pragma once

#include <linux/capability.h>

namespace omig::host {

inline constexpr int kCellHelper = 3;   // a CellOrder asks the stub for a process: its pid and socket, or -errno
inline constexpr int kCellInit = 4;     // int N -> ns_last_pid = N (N < 0: only reap); answers 0 or -errno
inline constexpr int kCellLastPid = 5;  // /proc/sys/kernel/ns_last_pid
inline constexpr int kCellEngine = 6;   // omig-engine
inline constexpr int kCellGo = 7;       // the guest waits for one byte: its tracer is attached
inline constexpr int kCellFiles = 100;  // files of the image that this node has, 100 + index

enum class CellOrder : char { sandbox = 's', guest_template = 't' };

// An order to a template, which answers 0 when it is done. If `bytes` is 0 it forks a guest, and else it maps this
// memory. The sandbox' pid and time namespaces come with the former, and a CellStart follows.
struct CellArea {
  unsigned long start = 0, bytes = 0;
  int map_flags = 0;
  int wants_huge_pages = 0;
};

// INIT's first order. The descriptor for kCellGo comes with it. The files follow in datagrams that hold their indices
// as `unsigned`.
struct CellStart {
  int pid = 0;           // It is 0 if a template has forked the guest.
  unsigned indices = 0;  // All are below this.
  unsigned files = 0;
};

// Threads and processes of a host's guests: a quarter of the numbers that a machine has at least.
inline constexpr unsigned kMostGuestTasks = 8192;
// With their host's: a worker and an ear for each at most, and those at its door.
inline constexpr unsigned kMostVisitTasks = 3 * kMostGuestTasks + 256;

// These are all that is left of a new guest's bounding set: it needs them to give its threads their numbers, and to
// give up both.
inline constexpr unsigned kGuestCapabilities[] = {CAP_CHECKPOINT_RESTORE, CAP_SETPCAP};

}  // namespace omig::host
