// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/cpuid_table.h"

#include <algorithm>
#include <nlohmann/json.hpp>
#include <utility>

namespace omig::host {
namespace {

constexpr u32 kXsaveLeaf = 0xd;
constexpr u32 kMostLeaves = 0x40, kMostSubleaves = 8;  // The first is for each range.
constexpr std::array<u32, 3> kLeafRanges{0, 0x40000000, 0x80000000};

bool has_subleaves(u32 leaf) {
  constexpr auto kLeaves =
      std::to_array<u32>({4,    7,    0xb,  kXsaveLeaf, 0xf,  0x10, 0x12, 0x14,       0x17,       0x18,
                          0x1b, 0x1d, 0x1e, 0x1f,       0x20, 0x23, 0x24, 0x8000001d, 0x80000020, 0x80000026});
  return std::ranges::contains(kLeaves, leaf);
}

}  // namespace

CpuidTable CpuidTable::of_this_processor() {
  CpuidTable table;
  for (const u32 first : kLeafRanges) {
    const u32 last = std::clamp(cpuid(first, 0)[0], first, first + kMostLeaves - 1);
    for (u32 leaf = first; leaf <= last; ++leaf)
      for (u32 subleaf = 0; subleaf < (has_subleaves(leaf) ? kMostSubleaves : 1); ++subleaf)
        if (const CpuidResult result = cpuid(leaf, subleaf); result != CpuidResult{})
          table.results_[{leaf, subleaf}] = result;
  }
  return table;
}

nlohmann::json CpuidTable::to_json() const {
  nlohmann::json rows = nlohmann::json::array();
  for (const auto& [key, result] : results_)
    rows.push_back({key.first, key.second, result[0], result[1], result[2], result[3]});
  return rows;
}

std::optional<CpuidTable> CpuidTable::from_json(const nlohmann::json& json) {
  if (!json.is_array() || json.empty() || json.size() > kLeafRanges.size() * kMostLeaves * kMostSubleaves)
    return std::nullopt;
  const auto is_word = [](const nlohmann::json& word) {
    return word.is_number_unsigned() && std::in_range<u32>(word.get<u64>());
  };
  CpuidTable table;
  for (const nlohmann::json& row : json) {
    if (!row.is_array() || row.size() != 6 || !std::all_of(row.begin(), row.end(), is_word)) return std::nullopt;
    const auto words = row.get<std::array<u32, 6>>();
    table.results_[{words[0], words[1]}] = {words[2], words[3], words[4], words[5]};
  }
  return table;
}

// The sizes and offsets of XSAVE must be those of the processor that executes it.
CpuidResult CpuidTable::answer(u32 leaf, u32 subleaf, const CpuFeatures& shown) const {
  if (!has_subleaves(leaf)) subleaf = 0;
  CpuidResult result{};
  if (leaf == kXsaveLeaf)
    result = cpuid(leaf, subleaf);
  else if (const auto found = results_.find({leaf, subleaf}); found != results_.end())
    result = found->second;
  hide_cpu_features(~shown, leaf, subleaf, &result);
  return result;
}

}  // namespace omig::host
