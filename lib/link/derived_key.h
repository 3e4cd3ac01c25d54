// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <string>

#include "lib/link/mac.h"

namespace omig {

// Returns a node's private key as PEM. The same seed gives the same key.
std::string private_key_from(const Mac& seed);

}  // namespace omig
