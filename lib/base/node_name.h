// SPDX-License-Identifier: Apache-2.0
// A node's name travels in fields of 32 bytes, but a host name may be longer.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>

#include "lib/base/printable.h"

namespace omig {

inline constexpr size_t kMaxNodeNameBytes = 31;

// Returns a name that fits unchanged. Of a longer one it keeps the beginning and adds a hash of the whole, so that
// hosts whose names differ only at the end remain different. Stored state contains the results, so they must not
// change.
inline std::string short_node_name(std::string_view name) {
  if (name.size() <= kMaxNodeNameBytes) return std::string(name);
  constexpr size_t kHashDigits = 8;
  std::uint32_t hash = 2166136261U;  // This is FNV-1a.
  for (const char byte : name) hash = (hash ^ static_cast<unsigned char>(byte)) * 16777619U;
  std::string result = printable(name.substr(0, name.find('.')), kMaxNodeNameBytes - kHashDigits - 1);
  if (!result.ends_with('-')) result += '-';
  for (size_t digit = kHashDigits; digit-- > 0;) result += std::string_view("0123456789abcdef")[hash >> 4 * digit & 15];
  return result;
}

}  // namespace omig
