// SPDX-License-Identifier: Apache-2.0
// The library's side of direct calls (lib/abi/direct_calls.h). The functions return false or 0 if the call has
// to take its usual way, as it always has at home.
#pragma once

#include "lib/abi/direct_calls.h"

namespace omig {

struct Timeval {
  i64 seconds, microseconds;
};
struct Rusage {
  Timeval user, system;
  i64 peak_kib, unused[3], minor_faults, major_faults, rest[6], sleeps,
      preemptions;  // NOLINT(modernize-avoid-c-arrays)
};
static_assert(sizeof(Rusage) == 144);

inline const volatile direct::GuestPage* guest_page;

// At home the page is the anchor, so its magic number is read last.
inline bool has_write_channel(int fd) {
  return guest_page != nullptr && guest_page->channel_end == fd + 1U && fd >= 0 && guest_page->anchor_magic == 0;
}

// The constructor calls this once the engine is in its place. A mover that has put it there has mapped more.
void prepare_direct_calls(bool was_given_engine);
void find_syscall();
// A call that the C library does not get to see is still a cancellation point.
void act_on_cancellation();
bool has_one_thread();
bool has_anchor_page();
bool is_mapped(u64 page);
bool is_away();
// Turns a kernel's result into the C library's.
long result(long ret);

// It writes all or nothing, or fails as `write` does.
long write_directly(int fd, const void* bytes, u64 count);
// `clock` is CLOCK_PROCESS_CPUTIME_ID or CLOCK_THREAD_CPUTIME_ID.
bool read_clock_directly(int clock, void* time);
// The host has to be asked first, and again whenever the process has slept. `has_asked` says that it just has been.
bool read_usage_directly(Rusage* usage, bool has_asked);
bool read_children_usage_directly(Rusage* usage);

}  // namespace omig
