// SPDX-License-Identifier: Apache-2.0
// Tells from /proc whether a process looks like a stage of a pipeline. `io` is the text of its /proc/PID/io.
#pragma once

#include "homed/process/onlooker.h"

namespace omig {

// Returns true if its standard input is a socket, or a pipe that has not ended. GNU parallel gives each job one that
// is empty and has no writer.
bool reads_from_stream(pid_t pid);
bool reads_often(pid_t pid, const Answer& io);
// Returns true if its standard output is a pipe or a socket, and it has written much, wherever to.
bool feeds_stream(pid_t pid, const Answer& io);

}  // namespace omig
