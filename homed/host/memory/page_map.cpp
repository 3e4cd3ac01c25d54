// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/page_map.h"

#include <sys/ioctl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <vector>

namespace omig::host {

bool walk(const Fd& pagemap, Range range, abi::PmScanArg scan, const PageVisit& visit) {
  abi::PageRegion regions[512];
  scan.size = sizeof scan;
  scan.end = range.upper();
  scan.vec = reinterpret_cast<u64>(regions);
  scan.vec_len = std::size(regions);
  for (scan.start = range.lower(); scan.start < scan.end; scan.start = scan.walk_end) {
    const int count = ioctl(pagemap.get(), abi::kPagemapScan, &scan);
    if (count < 0) return errno == ENOTTY && walk_entries(pagemap, {scan.start, scan.end}, scan, visit);
    for (int i = 0; i < count; ++i) {
      if (!visit(Range(regions[i].start, regions[i].end), regions[i].categories)) return false;
    }
  }
  return true;
}

bool walk_entries(const Fd& pagemap, Range range, const abi::PmScanArg& scan, const PageVisit& visit) {
  constexpr u64 kKnown = abi::kPageIsFile | abi::kPageIsPresent | abi::kPageIsSwapped | abi::kPageIsPfnzero;
  constexpr u64 kFile = 1ull << 61, kSwapped = 1ull << 62, kPresent = 1ull << 63;  // admin-guide/mm/pagemap.rst
  const u64 asked = scan.category_mask | scan.category_anyof_mask;
  if (scan.flags != 0 || scan.category_inverted != 0 || (asked & ~kKnown) != 0) return false;
  std::vector<u64> entries(64 << 10);
  Range run(0, 0);
  u64 run_categories = 0;
  const auto end_run = [&] { return run.lower() == run.upper() || visit(run, run_categories); };
  for (u64 at = range.lower(); at < range.upper();) {
    const u64 wanted = std::min<u64>(entries.size(), (range.upper() - at) / kPageSize);
    const ssize_t got =
        pread(pagemap.get(), entries.data(), wanted * sizeof(u64), static_cast<off_t>(at / kPageSize * sizeof(u64)));
    if (got <= 0) return false;
    for (size_t i = 0; i < static_cast<size_t>(got) / sizeof(u64); ++i, at += kPageSize) {
      const u64 e = entries[i];
      const u64 categories = ((e & kFile) != 0 ? abi::kPageIsFile : 0) |
                             ((e & kSwapped) != 0 ? abi::kPageIsSwapped : 0) |
                             ((e & kPresent) != 0 ? abi::kPageIsPresent : 0);
      const bool selected = (scan.category_mask & ~categories) == 0 &&
                            (scan.category_anyof_mask == 0 || (scan.category_anyof_mask & categories) != 0);
      if (!selected) continue;
      if (run.upper() == at && run.lower() != at && run_categories == (categories & scan.return_mask)) {
        run = Range(run.lower(), at + kPageSize);
        continue;
      }
      if (!end_run()) return false;
      run = Range(at, at + kPageSize);
      run_categories = categories & scan.return_mask;
    }
  }
  return end_run();
}

u64 first_page_in(const Fd& pagemap, Range range) {
  abi::PmScanArg scan{};
  scan.category_anyof_mask = abi::kPageIsPresent | abi::kPageIsSwapped;
  scan.max_pages = 1;
  u64 first = range.lower();
  const bool is_empty = walk(pagemap, range, scan, [&](Range run, u64 /*categories*/) {
    first = run.lower();
    return false;
  });
  return is_empty ? range.upper() : first;
}

bool is_mostly_shared(const Fd& pagemap, Range range) {
  constexpr u64 kExclusive = 1ull << 56, kPresent = 1ull << 63, kSamples = 64;
  const u64 pages = (range.upper() - range.lower()) / kPageSize;
  u64 present = 0, shared = 0;
  for (u64 i = 0; i < kSamples; ++i) {
    u64 entry = 0;
    const u64 page = range.lower() / kPageSize + (2 * i + 1) * pages / (2 * kSamples);
    if (pread(pagemap.get(), &entry, sizeof entry, static_cast<off_t>(page * sizeof entry)) <= 0) return false;
    present += (entry & kPresent) != 0 ? 1 : 0;
    shared += (entry & (kPresent | kExclusive)) == kPresent ? 1 : 0;
  }
  return 2 * shared > present;
}

}  // namespace omig::host
