// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <sys/types.h>

namespace omig {

// This user and group own nothing. The kernel also shows this id for one that a user namespace does not map.
inline constexpr uid_t kNobody = 65'534;

}  // namespace omig
