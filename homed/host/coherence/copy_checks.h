// SPDX-License-Identifier: Apache-2.0
// Keeps a guest from reading an outdated copy of a file that it maps shared (docs/internals/shared-memory.md). Whenever
// it may have learned of a change, home is asked about its copies of data before the thread goes on.
#pragma once

#include "homed/host/process/guest.h"

namespace omig::host {

inline constexpr std::chrono::seconds kCheckCopiesEvery{1};

// Returns the guest's time of day, which is home's.
i64 seconds_at_home(const Guest& guest);

bool copies_need_check(const Guest& guest);
// Asks the deputy of a thread that stands still. Returns the reason to go home if a copy of data is outdated.
std::optional<std::string> check_copies(GuestThread& thread);
// Does that on a worker, and then has the tracer call `go_on`. If the guest must go home, it is being frozen by then.
void check_copies_then(GuestThread& thread, std::function<void()> go_on);

// Drops its replicas if they are too old, and otherwise asks for a tick when they will be.
void expire_replicas(Guest& guest);

// Stops a guest for check_copies(), and returns its result.
using CheckWhileStopped = std::function<std::optional<std::string>(Guest&)>;
// The tracer calls this at each tick, so that a guest which hears nothing from home sees changes too.
void watch_copies(const std::shared_ptr<Guest>& guest, const CheckWhileStopped& check);

}  // namespace omig::host
