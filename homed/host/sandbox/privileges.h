// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <sys/types.h>

#include <string>

#include "lib/base/error.h"

namespace omig::host {

// Returns the uid that a host of a root homed tries to take.
uid_t uid_of_host();

// Makes `store` the working directory and raises its own soft limits. Under a root homed it then gives that
// directory to a uid that owns nothing else, and takes that uid (guest.md 7). The directory's parent is root's alone,
// so no other host can reach it.
Expected<> drop_root_into(const std::string& store);

}  // namespace omig::host
