// SPDX-License-Identifier: Apache-2.0
// The host may rewrite the directories at any moment, so what is read of them counts only if their grant is the same
// afterwards.
#include "preload/searched_names.h"

#include "preload/delegated_calls.h"

namespace omig {
namespace {

using direct::DelegationArea;
using direct::SearchedDirectory;

// Some file systems refuse names of less than NAME_MAX as too long.
u64 end_of_name_absent_from(const volatile SearchedDirectory& directory, const char* path, u64 start, u64 length) {
  constexpr u64 kLongestName = 128;
  u64 end = start;
  while (end < length && path[end] != '/') ++end;
  if (end == start || end - start > kLongestName) return 0;
  const u64 hash = fnv_hash(path + start, end - start);
  for (u32 which = 0; which < SearchedDirectory::kBitsPerName; ++which)
    if (const u32 bit = SearchedDirectory::bit_for(hash, which); (directory.filter[bit / 8] >> bit % 8 & 1) == 0)
      return end;
  return 0;
}

const volatile SearchedDirectory& directory_at(u32 index) {
  const volatile u8* const first = delegation_area().window + DelegationArea::kDirectoriesAt;
  return reinterpret_cast<const volatile SearchedDirectory*>(first)[index];
}

bool are_equal(const char* text, const volatile void* other, u64 bytes) {
  while (bytes > 0 && text[bytes - 1] == static_cast<const volatile char*>(other)[bytes - 1]) --bytes;
  return bytes == 0;
}

bool has_entry(u32 directory, const char* name, u64 bytes) {
  const volatile u8* const entries = delegation_area().window + DelegationArea::kEntriesAt;
  const u64 end = delegation_area().entries_at[directory + 1];
  if (end > DelegationArea::kEntriesBytes) return false;
  for (u64 at = delegation_area().entries_at[directory]; at + bytes < end; at += 1 + entries[at])
    if (entries[at] == bytes && are_equal(name, entries + at + 1, bytes)) return true;
  return false;
}

// Returns the first answer other than 0 that `ask` has for a directory with which the path begins.
u64 search(const char* path, bool is_for_realpath, const auto& ask) {
  const u64 grant = has_delegation_area() ? delegation_area().search : 0;
  if (grant == 0 || !(is_for_realpath ? path != nullptr : is_accessible(path, 1, direct::kPopulateRead))) return 0;
  const u64 length = length_of_path(path);
  for (u32 i = 0; i < static_cast<u32>(grant) && i < DelegationArea::kDirectories; ++i) {
    const volatile SearchedDirectory& directory = directory_at(i);
    const u64 start = directory.prefix_bytes;
    if ((is_for_realpath && directory.is_canonical == 0) || start >= length || start > sizeof directory.prefix ||
        !are_equal(path, directory.prefix, start))
      continue;
    if (const u64 answer = ask(i, start, length); answer != 0)
      return delegation_area().search == grant && has_delegation_area() ? answer : 0;
  }
  return 0;
}

}  // namespace

u64 end_of_absent_name(const char* path, bool is_for_realpath) {
  return search(path, is_for_realpath, [&](u32 directory, u64 start, u64 length) {
    return end_of_name_absent_from(directory_at(directory), path, start, length);
  });
}

u64 length_of_real_path(const char* path) {
  return search(path, true, [&](u32 directory, u64 start, u64 length) {
    return has_entry(directory, path + start, length - start) ? length : 0;
  });
}

}  // namespace omig
