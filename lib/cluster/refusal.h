// SPDX-License-Identifier: Apache-2.0
// The codes of refusals that other nodes and hosts send.
#pragma once

#include <string_view>

#include "lib/base/error.h"
#include "lib/cluster/unfit.h"

namespace omig::cluster {

// Returns the code that a refusal names. Only a refusal without one, which older releases send, is judged by its text.
ErrorCode refusal_code(std::string_view name, std::string_view reason);

// Returns for whom a target that refuses with this code is unfit.
UnfitFor unfit_for(ErrorCode code);

}  // namespace omig::cluster
