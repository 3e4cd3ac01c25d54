// SPDX-License-Identifier: Apache-2.0
// The host may rewrite the directories at any moment, so what is read of them counts only if their grant is the same
// afterwards.
#include "preload/absent_names.h"

#include "preload/delegated_calls.h"
#include "preload/engine/sys.h"

namespace omig {
namespace {

using direct::DelegationArea;
using direct::SearchedDirectory;

// Returns 0 unless the path ends on its first page, in which case it is not too long for the kernel either.
u64 length_within_page(const char* path) {
  if (!is_accessible(path, 1, direct::kPopulateRead)) return 0;
  const u64 readable = kPageSize - engine::addr(path) % kPageSize;
  for (u64 i = 0; i < readable; ++i)
    if (path[i] == 0) return i;
  return 0;
}

// Some file systems refuse names of less than NAME_MAX as too long.
u64 end_of_name_absent_from(const volatile SearchedDirectory& directory, const char* path, u64 length) {
  constexpr u64 kLongestName = 128;
  const u64 start = directory.prefix_bytes;
  if (start >= length || start > sizeof directory.prefix) return 0;
  for (u64 i = start; i-- > 0;)
    if (path[i] != directory.prefix[i]) return 0;
  u64 end = start;
  while (end < length && path[end] != '/') ++end;
  if (end == start || end - start > kLongestName) return 0;
  for (u32 which = 0; which < SearchedDirectory::kBitsPerName; ++which)
    if (const u32 bit = SearchedDirectory::bit_for(path + start, end - start, which);
        (directory.filter[bit / 8] >> bit % 8 & 1) == 0)
      return end;
  return 0;
}

}  // namespace

u64 end_of_absent_name(const char* path, bool must_be_canonical) {
  const u64 grant = has_delegation_area() ? delegation_area().search : 0;
  if (grant == 0) return 0;
  const u64 length = length_within_page(path);
  const auto* const directories =
      reinterpret_cast<const volatile SearchedDirectory*>(delegation_area().window + DelegationArea::kDirectoriesAt);
  for (u32 i = 0; i < static_cast<u32>(grant) && i < DelegationArea::kDirectories; ++i) {
    if (must_be_canonical && directories[i].is_canonical == 0) continue;
    if (const u64 end = end_of_name_absent_from(directories[i], path, length); end != 0)
      return delegation_area().search == grant && has_delegation_area() ? end : 0;
  }
  return 0;
}

}  // namespace omig
