// SPDX-License-Identifier: Apache-2.0
// Rebuilds the parts into which mprotect has split a mapping so that they can merge again, as mremap needs them to.
//
// The kernel merges neighbours only if they share an anon_vma, which a mapping gets with its first page. So protected
// anonymous memory next to other anonymous memory is writable, and one mapping with that, until all pages have arrived.
#pragma once

#include <span>
#include <vector>

#include "homed/host/memory/pages.h"
#include "preload/engine/head.h"

namespace omig::host {

class ProtectedParts {
 public:
  ProtectedParts() = default;
  // `inherited` is the memory that the guest has from its template.
  ProtectedParts(std::span<const image::Vma> vmas, const Ranges& inherited);

  // The kernel merges no new mapping with an inherited one, so these parts must be emptied instead of being mapped.
  const Ranges& inherited() const { return inherited_; }
  // Adds the calls that make the parts writable, once all memory is mapped.
  void unprotect(std::vector<BatchOp>* ops) const;
  void note_pages(Range pages);
  // Adds the calls that give them their own protection.
  void protect(std::vector<BatchOp>* ops) const;

 private:
  std::vector<image::Vma> parts_;
  Ranges inherited_, written_;
};

}  // namespace omig::host
