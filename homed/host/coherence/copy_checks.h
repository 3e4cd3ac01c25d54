// SPDX-License-Identifier: Apache-2.0
// Keeps a guest from reading an outdated copy of a file that it maps shared (docs/internals/shared-memory.md). Whenever
// it may have learned of a change, its copies of data are checked before the thread goes on.
#pragma once

#include "homed/host/process/guest.h"

namespace omig::host {

inline constexpr std::chrono::milliseconds kCheckRecentCopiesEvery{100};

// Returns the guest's time of day, which is home's.
i64 seconds_at_home(const Guest& guest);

void forget_unmapped_copies(Guest& guest);

// It waits for nothing.
bool copies_need_check(Guest& guest);
// Asks the tree, or else the deputy of a thread that stands still. Returns the reason to go home if a copy of data is
// outdated.
std::optional<std::string> check_copies(GuestThread& thread);
// Does that on a worker, and then has the tracer call `go_on`. If the guest must go home, it is being frozen by then.
void check_copies_then(GuestThread& thread, std::function<void()> go_on);
// Returns the reason why the guest can only go home, although its copies are current.
std::optional<std::string> why_copies_cannot_move(Guest& guest);
// Home has sent pages of this copy that need not be of its version. If they are not, the guest is sent home.
void check_copy_after_fault(const std::shared_ptr<Guest>& guest, FileId id);

// At the first fault in a read-only mapping that came with the guest, has the tree watch the files of all such.
void watch_replicas(GuestThread& thread, u64 address);
// Drops its replicas if they are too old, and otherwise asks for a tick when they will be.
void expire_replicas(Guest& guest);

// Stops a guest for check_copies(), and returns its result.
using CheckWhileStopped = std::function<std::optional<std::string>(Guest&)>;
// The tracer calls this at each tick, so that a guest which hears nothing from home sees changes too.
void watch_copies(const std::shared_ptr<Guest>& guest, const CheckWhileStopped& check);

}  // namespace omig::host
