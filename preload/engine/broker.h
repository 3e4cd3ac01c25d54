// SPDX-License-Identifier: Apache-2.0
// A program's Landlock rules bind its deputy too. So homed acts as a broker for the two things that a deputy needs
// beyond them (docs/internals/links.md). Each function returns 0, or -EACCES if homed has not done it.
#pragma once

#include "preload/engine/state.h"

namespace omig::engine {

// Has the socket begin to connect. It must be non-blocking, and the caller must hold the lock.
long connect_by_broker(int fd, const Peer& peer);
// Has the body of an `account` frame carried out. The caller must hold the lock.
long account_by_broker(const wire::Account& head, const u8* rest, u64 bytes);

// Takes the lock in any thread. Only the relay can fail, because whoever ends it holds the lock meanwhile.
bool lock_in_any_thread();

}  // namespace omig::engine
