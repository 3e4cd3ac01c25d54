// SPDX-License-Identifier: Apache-2.0
// Coming home: home kept its mappings while the guest changed its own. This plans the few calls that bring home's
// layout in line, and says which ranges must be shipped in full because home has no file behind them.
//
// What is one mapping there must be one at home: mremap takes no two as one (EFAULT), and so would a realloc fail. The
// kernel joins neighbours only if they are alike in what nobody can see from outside: where their pages were first
// mapped (a realloc may have moved them), with which others they were written, whether they came by a fork. So a
// mapping of home's own is kept only as far as the guest's lies within it. Otherwise the guest's is mapped anew as a
// whole, and then it is known to be of the kind that grows: to such a one the rest is added. The parts into which the
// guest has split one of home's mappings count as one, because they must be able to merge again.
#pragma once

#include <span>

#include "lib/image/image.h"

namespace omig::image {

enum class EditKind { unmap, map_anonymous, map_pin, view_segment, advise, protect };

struct Edit {
  EditKind kind;
  u64 start;
  u64 bytes;
  u32 prot;      // wanted in the end
  u32 flags;     // Vma flags, for map_anonymous: of them kExtensibleUnreserved says MAP_NORESERVE
  u64 from = 0;  // map_pin: the address that is moved to `start`; may be `start`. view_segment: another view of it.
                 // advise: the kAdvice flags that it has now, `flags` has those wanted
};

struct LayoutPlan {
  std::vector<Edit> edits;  // in order
  // What home will have: the guest's mappings, split where home's truth differs. kind == file: home has the same file
  // there, so only pages that are no longer the file's need shipping. kind == anonymous: everything that was ever
  // touched.
  std::vector<Vma> result;
};

// Both sorted by start, without the engine's own range; vdso kinds are ignored on both sides (home keeps its own).
// `pins`: files that home has mapped aside; each byte of one serves once. For anonymous mappings of `unreserved_bytes`
// and more no memory is reserved.
LayoutPlan plan_layout(const std::vector<Vma>& home, const std::vector<Vma>& guest, std::span<const Pin> pins = {},
                       u64 unreserved_bytes = ~0ull);

// Returns those parts of home's mappings that the plan would remove, although it lacks pins of their files. The guest
// has moved them with mremap, and they can serve as pins once they lie aside.
std::vector<Vma> moved_by_guest(const std::vector<Vma>& home, const std::vector<Vma>& guest, std::span<const Pin> pins);

// A mapping of a file that the guest has extended with mremap. Home has its beginning at [from, from + bytes).
struct Extension {
  Vma mapping;
  u64 from = 0, bytes = 0;
};

// Returns those whose further part the plan would turn into anonymous memory.
std::vector<Extension> extended_by_guest(const std::vector<Vma>& home, const std::vector<Vma>& guest,
                                         std::span<const Pin> pins);

// Returns an extension for each file of which the guest maps more than home has, however it has split that mapping.
// It begins with the last page that home has, and its `mapping` gives only an offset and a length.
std::vector<Extension> reaching_further(const std::vector<Vma>& home, const std::vector<Vma>& guest,
                                        std::span<const Pin> pins);

inline Pin::Type pin_type_of(const Vma& vma) {
  return (vma.flags & kSharedReadOnly) != 0 ? Pin::Type::shared : Pin::Type::private_copy;
}

// The flags that anonymous memory may have and still be prepared before a freeze, or merge with its neighbours.
inline constexpr u32 kOfPlainMemory = kAdvice | kExtensible | kExtensibleUnreserved;

// Returns true for neighbours into which mprotect may have split one mapping of anonymous memory.
bool may_be_parts_of_one(const Vma& lower, const Vma& upper);
// The same, unless one seems to be a reserve. Home would have to commit memory for that to map it with its neighbour.
bool are_mapped_together(const Vma& lower, const Vma& upper);

// Takes note that home no longer has what it has had in [start, end).
void forget_backing(std::vector<Vma>* home, u64 start, u64 end);

// The part of `vma` in [start, end).
Vma slice(const Vma& vma, u64 start, u64 end);

// The pins after one of them has given [from, from + bytes) to `to`.
std::vector<Pin> moved_pin(std::span<const Pin> pins, u64 from, u64 bytes, u64 to);

}  // namespace omig::image
