// SPDX-License-Identifier: Apache-2.0
// A kernel without PAGEMAP_SCAN tells the same by the entries of the page map, only slower.
#include "homed/host/memory/page_map.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/mman.h>
#include <unistd.h>

#include <vector>

namespace omig::host {
namespace {

constexpr size_t kPages = 200'000;  // more entries than are read at once

using Runs = std::vector<std::tuple<u64, u64, u64>>;

PageVisit noting(Runs* runs) {
  return [runs](Range range, u64 categories) {
    if (!runs->empty() && std::get<1>(runs->back()) == range.lower() && std::get<2>(runs->back()) == categories)
      std::get<1>(runs->back()) = range.upper();
    else
      runs->emplace_back(range.lower(), range.upper(), categories);
    return true;
  };
}

TEST(PageMap, ItsEntriesTellWhatAScanTells) {
  const Fd pagemap(open("/proc/self/pagemap", O_RDONLY | O_CLOEXEC));
  const Fd file(open("/proc/self/exe", O_RDONLY | O_CLOEXEC));
  const auto bytes = kPages * kPageSize;
  void* const place = mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  ASSERT_NE(place, MAP_FAILED);
  madvise(place, bytes, MADV_NOHUGEPAGE);
  char* const at = static_cast<char*>(place);
  for (const size_t page : {0ul, 1ul, 2ul, 700ul, 65'535ul, 65'536ul, 131'072ul, kPages - 1})
    at[page * kPageSize] = 'x';
  void* const mapped =
      mmap(at + 10 * kPageSize, 4 * kPageSize, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_FIXED, file.get(), 0);
  ASSERT_NE(mapped, MAP_FAILED);
  const volatile char seen = at[10 * kPageSize];
  (void)seen;
  at[11 * kPageSize] = 'x';  // its own now
  const u64 begin = reinterpret_cast<u64>(at);
  abi::PmScanArg scan{};
  scan.category_anyof_mask = abi::kPageIsPresent | abi::kPageIsSwapped;
  scan.return_mask = scan.category_anyof_mask | abi::kPageIsFile;
  Runs by_entries, by_scan;
  ASSERT_TRUE(walk_entries(pagemap, {begin, begin + bytes}, scan, noting(&by_entries)));
  EXPECT_EQ(by_entries.front(), std::tuple(begin, begin + 3 * kPageSize, abi::kPageIsPresent));
  ASSERT_TRUE(walk(pagemap, {begin, begin + bytes}, scan, noting(&by_scan)));
  EXPECT_EQ(by_entries, by_scan);
  scan.flags = abi::kPmScanWpMatching;
  EXPECT_FALSE(walk_entries(pagemap, {begin, begin + bytes}, scan, noting(&by_entries))) << "nobody marks there";
  munmap(place, bytes);
}

}  // namespace
}  // namespace omig::host
