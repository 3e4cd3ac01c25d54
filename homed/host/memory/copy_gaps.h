// SPDX-License-Identifier: Apache-2.0
// A file that travels as pages is read through its mappings. So its copy lacks the bytes under private pages that the
// program has written, and those behind its mappings. So does a segment. A call that could uncover them has to
// be made at home.
#pragma once

#include "homed/host/memory/pages.h"
#include "homed/host/sandbox/address_filter.h"

namespace omig::host {

class CopyGaps {
 public:
  void add_mapping(Range mapping) { mappings_ += mapping; }
  void add(Range written_pages) { gaps_ += written_pages; }

  // Returns instructions that go before the guest's ordinary filter, so that the host sees such calls.
  std::vector<sock_filter> program() const;
  bool traps(u32 nr, const std::array<u64, 6>& args) const;
  bool may_be_uncovered_by(u32 nr, const std::array<u64, 6>& args) const;

 private:
  const Ranges& affected_by(u32 nr) const;
  AddressFilter filter(u32 nr) const;

  Ranges mappings_, gaps_;
};

}  // namespace omig::host
