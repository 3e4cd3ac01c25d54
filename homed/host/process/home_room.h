// SPDX-License-Identifier: Apache-2.0
// Whether home can hold a guest's memory.
#pragma once

#include "homed/host/process/guest.h"

namespace omig::host {

inline constexpr u64 kFitsAnyHomeBytes = 64 << 20;

// Returns how often home is to get an image of the guest; 0 means never.
std::chrono::seconds protection_interval(const Guest& guest);
// Fails if the guest has more memory than its user lets home keep as an image.
Expected<> check_image_fits(const Guest& guest);
// Returns true if home keeps an image of the guest.
bool has_image_at_home(const Guest& guest);
// Fails if home's kernel would have to kill something to take the guest back. What cannot be asked counts as room.
Expected<> check_room_at_home(const Guest& guest, Deputy& deputy);

}  // namespace omig::host
