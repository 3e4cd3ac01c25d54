// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <string>

#include "lib/base/error.h"

namespace omig::deploy {

// Returns a tar archive of this omig, for a machine that has none. It has an installation's bin/ and lib/omig/, and in
// lib/extra/ the shared libraries that the programs need, except those of the C library.
Expected<std::string> make_bundle();

}  // namespace omig::deploy
