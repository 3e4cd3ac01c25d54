// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <string>

#include "lib/base/error.h"

namespace omig::deploy {

// Returns a tar archive of this omig that runs from any directory, whatever libraries the machine has. It has an
// installation's bin/ and lib/omig/, with omig-launcher in the place of each dynamically linked program. Those are in
// lib/omig/runtime/, with all their libraries and their loader.
Expected<std::string> make_bundle();

}  // namespace omig::deploy
