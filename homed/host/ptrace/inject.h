// SPDX-License-Identifier: Apache-2.0
// Programs that a preloaded library cannot reach: static ones, Go's, those of another C library or without our
// variables in their environment. They get the engine when they are asked to move, from outside.
#pragma once

#include <sys/types.h>

#include <optional>

#include "lib/base/error.h"
#include "lib/base/types.h"

namespace omig::host {

class FrozenProcess;

// Returns true until glibc's loader has mapped a first file. Before that it examines the processor, and what it finds
// lasts for the program's life, so that has to happen at home. A program without any library never maps a file, but
// `stopped_at` shows that it has left its loader.
bool is_loader_starting(pid_t pid, std::optional<u64> stopped_at = {});

// Maps the engine into a running process that has none, by calls executed in its first thread while all are stopped.
// After a failure the process is as it was. If the caller is killed meanwhile, the thread finds back by itself
// (freeze.cpp, inject), provided its code has the two pieces that this needs; nearly all programs have.
// A process that is frozen already stays so, but has to be captured again.
Expected<> inject_engine(pid_t pid, FrozenProcess& process);

}  // namespace omig::host
