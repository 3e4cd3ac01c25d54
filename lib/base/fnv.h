// SPDX-License-Identifier: Apache-2.0
// FNV-1a, for code that has no library. This header is freestanding.
#pragma once

#include "lib/base/types.h"

namespace omig {

constexpr u64 fnv_hash(const char* bytes, u64 count) {
  u64 hash = 0xcbf29ce484222325;
  for (u64 i = 0; i < count; ++i) hash = (hash ^ static_cast<u8>(bytes[i])) * 0x100000001b3;
  return hash;
}

}  // namespace omig
