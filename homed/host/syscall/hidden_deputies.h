// SPDX-License-Identifier: Apache-2.0
// Keeps idle deputies (process/idle_deputies.h) from showing in a call that goes home.
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host {

// Returns false if that takes a worker.
bool hide_idle_deputies(Request& request);

}  // namespace omig::host
