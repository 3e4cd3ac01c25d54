// SPDX-License-Identifier: Apache-2.0
// The ledger's files (usage.h), for hosted code.
#pragma once

#include <sys/types.h>

#include <span>
#include <string>
#include <vector>

#include "lib/image/usage.h"

namespace omig::image {

// A file's records; a part of one at its end is left out.
std::vector<UsageRecord> parse_ledger(std::span<const char> bytes);
// Of a process, as its file says. Users make these files, and root reads them: what is no ordinary file is none, nor
// another user's, nor one with holes, which would cost only its reader. Of a larger one the first `most_bytes` count.
// `user` is the process' user, for a caller that knows it. A process that has ended cannot be asked.
std::vector<UsageRecord> read_ledger(const std::string& state_dir, pid_t pid, off_t most_bytes = 16 << 20,
                                     uid_t user = 0);
// What a process itself has used in visits that have ended; `tid`: only that thread of it.
CpuTime used_elsewhere(std::span<const UsageRecord> ledger, i32 pid, i32 tid = 0);

// What a host has counted of a guest since it arrived there.
struct VisitCounts {
  u64 cpu_ms = 0;  // This is without the time of its traps.
  u64 waits = 0;  // For its home.
  u64 local_calls = 0;
  u64 bytes = 0;
};
// Like a memory record, this follows the records of its visit, and readers that do not know it pass it over.
UsageRecord counts_record(const VisitCounts& counts);
// All are 0 if the process has not been away, or only with hosts that write no such record.
VisitCounts last_visit(std::span<const UsageRecord> ledger, i32 pid);

}  // namespace omig::image
