// SPDX-License-Identifier: Apache-2.0
// The parts of one file that a delegation area holds. They outlast a grant, so a guest that keeps returning to a few
// places finds them there. New ones replace the oldest.
#pragma once

#include <array>
#include <memory>
#include <span>
#include <string_view>

#include "lib/abi/delegation.h"

namespace omig::host {

class DelegationWindow {
 public:
  static constexpr u64 kBytes = direct::DelegationArea::kEntriesAt;
  using Extent = direct::DelegatedFile::Extent;
  using Source = std::weak_ptr<const void>;  // It stands for one version of a file.

  // `memory` has room for kBytes.
  explicit DelegationWindow(u8* memory) : memory_(memory) {}

  bool is_of(const Source& source) const;
  // Returns true if one extent has all of these bytes, or if there are none.
  bool has(u64 offset, u64 bytes) const;
  std::span<const Extent> extents() const { return extents_; }

  void reset(Source source);
  // The pieces follow each other in the file. What is beyond kBytes is left out.
  void add(u64 offset, std::span<const std::string_view> pieces);

 private:
  u8* const memory_;
  Source source_;
  std::array<Extent, direct::DelegatedFile::kExtents> extents_{};  // The latest comes first.
};

}  // namespace omig::host
