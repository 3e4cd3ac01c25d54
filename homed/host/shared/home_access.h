// SPDX-License-Identifier: Apache-2.0
// Has a deputy access its own memory (lib/wire/access.h).
#pragma once

#include "homed/host/net/deputy.h"
#include "lib/wire/access.h"

namespace omig::host {

DeputyCall load_call(u64 address, std::span<u8> bytes);
DeputyCall store_call(u64 address, std::span<const u8> bytes);
// Applies an atomic operation. `before` gets the bytes as they were, and its size is that of the access.
DeputyCall update_call(wire::Access operation, u64 address, std::span<const u8> operands, std::span<u8> before);

// These return false where the program would get a signal.
bool access_at_home(Deputy& home, const DeputyCall& call);
bool load_at_home(Deputy& home, u64 address, std::span<u8> bytes);
bool store_at_home(Deputy& home, u64 address, std::span<const u8> bytes);

}  // namespace omig::host
