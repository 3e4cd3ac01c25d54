// SPDX-License-Identifier: Apache-2.0
// Robust mutexes in remote memory. The guest's kernel cannot reach them when their owner dies, and may have died with
// it. So the deputy's thread, which has the same id, registers their futex words with home's kernel
// (wire::kRobustCall). It has room for two. Whoever the thread stands still for may call these functions.
#pragma once

#include "homed/host/process/guest.h"

namespace omig::host {

inline constexpr const char* kTooManyRobustWords = "it holds more than two robust mutexes in shared memory";
inline constexpr const char* kBorrowedRobustMutex = "it holds a robust mutex in memory that is lent to guests";

// Home's kernel knows nothing of a robust mutex that was locked in a borrowed page, and would not free it.
bool holds_borrowed_robust_mutex(const Guest& guest);

// Registers those, and ends the lending. The guest must be frozen, and must not have written its pages back yet.
void hand_over_borrowed_mutexes(Guest& guest);

// Registers what the threads of a guest hold when it arrives. Returns false if there is no room.
bool adopt_robust_words(Guest& guest);

// Registers the mutex that the thread is about to lock or unlock, and forgets all once it holds none. This comes before
// each of its accesses. Returns false if there is no room.
bool follow_robust_words(GuestThread& thread);

}  // namespace omig::host
