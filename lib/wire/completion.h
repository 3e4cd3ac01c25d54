// SPDX-License-Identifier: Apache-2.0
// What follows the input of a call with kCallCompletes: a Completion, and then any number of Destinations. This header
// is freestanding, as link.h is.
#pragma once

#include "lib/wire/link.h"

namespace omig::wire {

struct Completion {
  CutShort if_aborted = CutShort::no;
  u32 transfers_all = 0;  // A call that an abort has cut goes on with the rest of its bytes.
};

// The place in the program's memory for a part of one Out.
struct Destination {
  u32 out = 0, offset = 0;
  u64 address = 0, bytes = 0;
  i64 least_result = 0;
  u64 is_optional = 0;  // It is no error if the place cannot be written.
};

}  // namespace omig::wire
