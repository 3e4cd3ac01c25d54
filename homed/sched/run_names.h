// SPDX-License-Identifier: Apache-2.0
// The names under which runs enter the history of programs (docs/internals/policy.md). Runs of one executable can be
// quite unlike, so some kinds of them have a history of their own.
#pragma once

#include "homed/process/processes.h"
#include "lib/cluster/programs.h"

namespace omig {

// `process` is null if homed does not know it.
std::string name_of_run(std::string executable, pid_t pid, const Process* process);
// Returns the name for the runs with this command line, whatever the numbers in it. It counts up to the first argument
// with a dot, which is mostly an interpreter's script or module.
std::string name_of_variant(const std::string& name, std::string command);
// Such runs read a pipe or a socket, or were given a pipe to write to.
bool is_on_stream(const std::string& name);

cluster::StartWish wish_of(const cluster::Programs& programs, const std::string& name);
// libomig.so knows only the program, and neither its input nor its arguments.
bool is_ever_placed_at_once(const cluster::Programs& programs, std::string name);

}  // namespace omig
