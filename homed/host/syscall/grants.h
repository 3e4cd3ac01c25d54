// SPDX-License-Identifier: Apache-2.0
// Gives a guest its delegation area, and the grants for the calls that are likely to follow a trapped one
// (docs/internals/delegation.md).
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host {

// How the guest reads a file.
struct Reading {
  Contents::Range last;
  u64 next_bytes = 0;  // The next read is expected to ask for so many.
  bool keeps_seeking = false;

  bool has_jumped() const { return keeps_seeking && last.ahead == 0; }
};

// Returns true if delegate_file() is about to map the area, which the event loop cannot wait for.
bool needs_worker_to_delegate(const Request& request);
// `verdict` answers an open or a read of a stable file.
void delegate_file(const Request& request, HomeFd fd, const Walk& walk, const Reading& reading, Verdict* verdict);
// `walk` answers a `stat` of that path.
void delegate_name(const Request& request, const std::string& path, const Walk& walk);
// `walk` answers any lookup of that path from the root or the working directory.
void delegate_absence(const Request& request, const std::string& path, const Walk& walk);
// `walk` has found that path for realpath.
void delegate_real_path(const Request& request, const std::string& path, const Walk& walk);
// A child would share the area. The thread is about to fork, and holds RemoteMemory::growing.
void abandon_delegation_area(const GuestThread& thread);

}  // namespace omig::host
