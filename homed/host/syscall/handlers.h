// SPDX-License-Identifier: Apache-2.0
// The functions that rows of the table point to, by the file that has them.
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host::handlers {

// process_calls.cpp
Verdict exit_thread(Request& request);
Verdict exit_group(Request& request);
Verdict exec(Request& request);
Verdict change_user(Request& request);
Verdict restrict_self(Request& request);
Verdict prctl(Request& request);
Verdict arch_prctl(Request& request);

// signal_calls.cpp
Verdict kill(Request& request);
Verdict sigaction(Request& request);
Verdict after_signalfd(Request& request, i64 result);

// memory_calls.cpp
Verdict mmap(Request& request);
// Returns true if the guest's mappings of large files are read as they are touched.
bool can_page_files(const Guest& guest);
// This comes first, and forwards the call unless the file layer has a copy of the file.
Verdict map_cached_file(Request& request);
// This applies to every call, and has home let go of files that the guest has unmapped, if the call could tell.
Verdict release_unmapped_files(Request& request);
Verdict pass_mapping_gate(Request& request);
Verdict madvise(Request& request);
Verdict mbind(Request& request);
Verdict membarrier(Request& request);
Verdict pkey_alloc(Request& request);

// file_calls.cpp
Verdict after_descriptor(Request& request, i64 result);
Verdict close_range(Request& request);
Verdict write_in_pieces(Request& request);
Verdict read_the_rest(Request& request, i64 result);

// proc_calls.cpp
bool opens_ledger(const Request& request, const std::string& path, u64 flags);
Verdict open(Request& request);
// This applies to every call, and answers reads of the files that the host composes.
Verdict use_proc_file(Request& request);
Verdict hide_engine_entries(Request& request, i64 result);

// segment_calls.cpp. The first applies to every call of a guest with shared memory of its own.
Verdict guard_segments(Request& request);
Verdict after_open(Request& request, i64 result);

// time_calls.cpp
Verdict cpu_clock(Request& request);
Verdict sleep(Request& request);
Verdict restart(Request& request);
Verdict thread_usage(Request& request);
Verdict after_rusage(Request& request, i64 result);
Verdict times(Request& request);
Verdict after_times(Request& request, i64 result);
Verdict after_wait(Request& request, i64 result);
struct ChildrenUse {
  image::CpuTime cpu;
  image::MemoryUse memory;
};
// Returns what children that have been waited for have used on other nodes: all of them, or the one with this pid.
ChildrenUse children_elsewhere(const Request& request, i32 only_child = 0);

// limit_calls.cpp
Verdict limit(Request& request);
Verdict after_limit(Request& request, i64 result);

// timer_calls.cpp
Verdict timer(Request& request);

}  // namespace omig::host::handlers
