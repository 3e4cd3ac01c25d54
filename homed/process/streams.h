// SPDX-License-Identifier: Apache-2.0
// Tells from /proc whether a process looks like a stage of a pipeline. `io` is the text of its /proc/PID/io.
#pragma once

#include "homed/process/onlooker.h"

namespace omig {

// Returns true if its standard input is a socket, or a pipe that has not ended. GNU parallel gives each job one that
// is empty and has no writer.
bool reads_from_stream(pid_t pid);
// A program without a standard input, as joblib starts its workers, gives that number to libomig.so's own socket. That
// closes on exec, which nothing does that a new program has inherited.
bool has_inherited_input(pid_t pid);
bool reads_often(pid_t pid, const Answer& io);
bool writes_often(pid_t pid, const Answer& io);
// Returns true if its standard output is a pipe or a socket, and it has written much, wherever to.
bool feeds_stream(pid_t pid, const Answer& io);
// These return true if a pipe leads from its standard output to a sibling's standard input, or the other way round.
// That is a shell's pipeline, unlike the pipes through which build tools collect their jobs' messages.
bool writes_to_sibling(pid_t pid, pid_t parent);
bool reads_from_sibling(pid_t pid, pid_t parent);
// Returns true if its standard output is a pipe, and not the one that its parent has there.
bool has_own_output_pipe(pid_t pid, pid_t parent);
// Returns true if it has a socket that others may wait on, or too many descriptors to tell.
bool has_own_socket(pid_t pid);

}  // namespace omig
