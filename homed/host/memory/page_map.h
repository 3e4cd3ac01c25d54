// SPDX-License-Identifier: Apache-2.0
// Which pages a process has, as the kernel's page map tells it.
#pragma once

#include <boost/icl/interval_set.hpp>
#include <functional>

#include "lib/abi/pagemap_scan.h"
#include "lib/link/peer.h"

namespace omig::host {

using Range = boost::icl::right_open_interval<u64>;
using PageVisit = std::function<bool(Range range, u64 categories)>;

// Calls visit for the pages of a range that `scan` selects, run by run, until it is false. False: it was, or the kernel
// cannot do that. `pagemap`: /proc/PID/pagemap.
bool walk(const Fd& pagemap, Range range, abi::PmScanArg scan, const PageVisit& visit);

// The same by the map's own entries, for kernels before 6.7, which have no PAGEMAP_SCAN (Debian 12's is 6.1). They know
// nothing of marks and guards, and who is not root is not told which pages are the page of zeros.
bool walk_entries(const Fd& pagemap, Range range, const abi::PmScanArg& scan, const PageVisit& visit);

// Returns the address of the first page that is in memory or in swap, or the end of the range if there is none. If the
// kernel cannot tell, it returns the start.
u64 first_page_in(const Fd& pagemap, Range range);

// Returns true if most of a sample of these pages is also mapped by another process, as it is after a fork.
bool is_mostly_shared(const Fd& pagemap, Range range);

}  // namespace omig::host
