// SPDX-License-Identifier: Apache-2.0
// What CPUID answers on a program's home, so that a node with a better processor can answer the same.
#pragma once

#include <map>
#include <nlohmann/json_fwd.hpp>
#include <optional>

#include "lib/os/cpu_features.h"

namespace omig::host {

class CpuidTable {
 public:
  static CpuidTable of_this_processor();
  nlohmann::json to_json() const;
  // Returns nothing if it is malformed.
  static std::optional<CpuidTable> from_json(const nlohmann::json& json);

  // The answer has no features but `shown`.
  CpuidResult answer(u32 leaf, u32 subleaf, const CpuFeatures& shown) const;

 private:
  std::map<std::pair<u32, u32>, CpuidResult> results_;  // Those that are all zero are left out.
};

}  // namespace omig::host
