// SPDX-License-Identifier: Apache-2.0
// Keeps the flags of a running process' mappings as they are, by looking at each system call before it is executed.
// Reading those flags from smaps walks all page tables, and a large process need not stand still for that.
#pragma once

#include <sys/types.h>

#include <functional>
#include <span>

namespace omig::host {

// The threads have been resumed with PTRACE_SYSCALL. They run until `is_done`, or until one needs the attention of a
// freeze, which then finds its stop uncollected. Returns true if plain memory may have been mapped or unmapped.
bool watch_calls(std::span<const pid_t> tids, const std::function<bool()>& is_done);

// The same for one thread whose calls may do anything. It is soon stopped again at each, and so cannot get far.
void step_through_calls(pid_t tid, const std::function<bool()>& is_done);

// A thread that has stopped at the entry of a call goes back before it. One at the exit of a call stays as it is.
void put_off_call(pid_t tid);

}  // namespace omig::host
