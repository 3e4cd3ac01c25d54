// SPDX-License-Identifier: Apache-2.0
// The messages by which home's homed lends pages of shared memory to guests (docs/internals/lending.md). Addresses are
// those of the guest.
#pragma once

#include <nlohmann/json.hpp>

#include "lib/base/fields.h"
#include "lib/base/types.h"

namespace omig::lending {

struct Extent {
  u64 start = 0, end = 0;

  bool is_pages() const { return start < end && (start | end) % kPageSize == 0; }
  bool operator==(const Extent&) const = default;
};

inline void to_json(nlohmann::json& json, const Extent& extent) {
  json = {{"start", extent.start}, {"end", extent.end}};
}
inline void from_json(const nlohmann::json& json, Extent& extent) {
  extent = {field<u64>(json, "start", 0), field<u64>(json, "end", 0)};
}
inline Extent extent_field(const nlohmann::json& json, const char* key) {
  const auto found = json.find(key);
  return found != json.end() && found->is_object() ? found->get<Extent>() : Extent{};
}

// Returns an empty list if any of them is malformed.
inline std::vector<Extent> extents_field(const nlohmann::json& json, const char* key) {
  std::vector<Extent> extents;
  const auto found = json.find(key);
  if (found == json.end() || !found->is_array()) return extents;
  for (const nlohmann::json& each : *found)
    if (!each.is_object() || !extents.emplace_back(each.get<Extent>()).is_pages()) return {};
  return extents;
}

enum class Mode : u32 {
  read = 1,
  write = 2,
  at_home = 3,  // The deputy is to use the pages, which are then never lent again.
  end = 4,      // The process is to come home, so nothing may be lent any more.
};

// A guest asks, and is answered at once.
struct Wish {
  Mode mode = Mode::end;
  Extent needed;         // This is taken from others if need be.
  Extent wanted;         // It contains `needed`. The rest is granted as far as it is free.
  bool streams = false;  // The guest goes through memory in order, so all that it wants is taken from others.

  nlohmann::json to_json() const {
    return {{"op", "borrow"}, {"mode", mode}, {"needed", needed}, {"wanted", wanted}, {"streams", streams}};
  }
  static Wish from_json(const nlohmann::json& json) {
    return {Mode{field<u32>(json, "mode", 0)}, extent_field(json, "needed"), extent_field(json, "wanted"),
            field(json, "streams", false)};
  }
};

struct Grant {
  enum class Kind : u32 {
    later = 0,  // The guest must ask again.
    lent = 1,
    at_home = 2,
    over = 3,  // Nothing is lent any more, and all may be used at home.
  };
  Kind kind = Kind::later;
  Extent extent;
  u64 number = 0;  // Grants and recalls are counted together. A recall voids the earlier grants that it has overtaken.

  nlohmann::json to_json() const { return {{"ok", true}, {"kind", kind}, {"extent", extent}, {"number", number}}; }
  static Grant from_json(const nlohmann::json& json) {
    return {Kind{field<u32>(json, "kind", 0)}, extent_field(json, "extent"), field<u64>(json, "number", 0)};
  }
};

// This is an order to a guest's host, which answers when home has what the guest has written there.
struct Recall {
  static constexpr u64 kLast = u64{1} << 53;  // No grant follows a recall with this number.
  Extent extent;
  bool may_read_on = false;
  u64 number = 0;

  nlohmann::json to_json(i32 pid) const {
    return {{"op", "recall"}, {"pid", pid}, {"extent", extent}, {"may_read_on", may_read_on}, {"number", number}};
  }
  static Recall from_json(const nlohmann::json& json) {
    return {extent_field(json, "extent"), field(json, "may_read_on", false), field<u64>(json, "number", 0)};
  }
};

inline constexpr Extent kEverything{0, u64{1} << 47};

}  // namespace omig::lending
