// SPDX-License-Identifier: Apache-2.0
// A call that also says what its descriptor stands for, so that the host need not ask for that afterwards. This header
// is freestanding, as link.h is.
#pragma once

#include "lib/wire/link.h"
#include "lib/wire/pages.h"
#include "lib/wire/pins.h"

namespace omig::wire {

struct Ipv6Relink {
  Relink relink;
  u8 address[16] = {};
};

// Sixteen zeros stand for no address.
constexpr bool is_ipv6_address(const u8* address) {
  for (int i = 0; i < 16; ++i)
    if (address[i] != 0) return true;
  return false;
}

// The room for kCallRereads has so many bytes.
inline constexpr u32 kRereadBytes = 64 << 10;

// What the engine could not find out is 0.
struct Description {
  u64 status[18] = {};  // This is a struct stat.
  u64 fs_type = 0;
  u64 pipe_room = 0;   // A pipe takes so many more bytes without blocking.
  u64 free_bytes = 0;  // So many more can be written to a file. It is 0 wherever a quota may apply.
  u64 open_flags = 0;
  u64 size_limit = 0;  // This is the process' RLIMIT_FSIZE.
  i64 now_s = 0;       // This is home's time of day.
};

}  // namespace omig::wire
