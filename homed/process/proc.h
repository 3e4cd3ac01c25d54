// SPDX-License-Identifier: Apache-2.0
// What homed derives from /proc about the processes of its node, on top of the readers in lib/os/proc.h.
#pragma once

#include <sys/types.h>

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "lib/base/scheduling.h"
#include "lib/base/types.h"
#include "lib/image/anchor.h"
#include "lib/link/peer.h"
#include "lib/link/sealed.h"
#include "lib/os/file.h"
#include "lib/os/proc.h"

namespace omig {

// Resident memory of the children that a process' first thread has, and of theirs.
u64 descendants_rss_bytes(pid_t pid);

// Of a process that is stopped: another number, never 0, for each stop, even if nobody saw it run in between. Every
// stop makes each thread give up its CPU once more (do_signal_stop in kernel/signal.c).
u64 stop_number(pid_t pid);
// Signals that are pending for one thread alone (bit signal-1; without those of the kernel's own making): of each
// thread that has any.
struct DirectedSignals {
  pid_t tid = 0;
  u64 mask = 0;
};
std::vector<DirectedSignals> directed_signals(pid_t pid, const std::vector<pid_t>& tids);
// It is unknown in the middle of an exec, and if the process may not be inspected.
enum class Linking : u8 { unknown, dynamic, static_program };
Linking linking_of(pid_t pid);
std::string executable_of(pid_t pid);  // It is empty if the process may not be inspected.
std::string command_line(pid_t pid);  // arguments joined by spaces; [name] if there are none

// What follows may wait for ever for a file system that the process uses, and so may whoever reads environ, maps,
// smaps, cmdline or io: homed leaves all that to its onlooker (onlooker.h).

bool read_process_memory(pid_t pid, u64 address, void* data, size_t bytes);
// Is the engine mapped in it? Asks memory first, then (not allowed) the list of mappings.
bool has_engine(pid_t pid);
// Nothing: the process never left home, or may not be read.
std::optional<Anchor> read_anchor(pid_t pid);
// Changes where a deputy connects to. Returns false if the process is not away under this token.
bool set_host_in_anchor(pid_t pid, const Token& token, Endpoint host);

}  // namespace omig
