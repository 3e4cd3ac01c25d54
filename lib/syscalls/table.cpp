// SPDX-License-Identifier: Apache-2.0
#include "lib/syscalls/table.h"

#include <asm/unistd.h>
#include <signal.h>
#include <sys/mman.h>

#include <algorithm>
#include <vector>

#include "lib/abi/direct_calls.h"
#include "lib/syscalls/predicates.h"
#include "lib/syscalls/rows.h"

namespace omig::syscalls {
namespace {

// Numbers above are far beyond what any kernel has; they have no row.
constexpr u32 kMostNumbers = 1024;

struct Table {
  std::vector<Row> rows;
  std::array<u16, kMostNumbers> index{};  // position + 1; 0: no row

  Table() {
    for (auto area : {file_rows(), name_rows(), event_rows(), network_rows(), process_rows(), identity_rows(),
                      memory_rows(), signal_rows(), time_rows(), system_rows()}) {
      rows.insert(rows.end(), area.begin(), area.end());
    }
    std::ranges::sort(rows, {}, &Row::nr);
    for (std::size_t i = 0; i < rows.size(); ++i) index.at(rows[i].nr) = static_cast<u16>(i + 1);
  }
};

const Table& table() {
  static const Table instance;
  return instance;
}

bool is_direct(u32 nr, const u64 args[6]) {
  if (nr == __NR_clock_gettime) return (args[0] | 1) == (direct::kMark | 3);
  if (nr == __NR_getrusage) return args[0] == direct::kMark;
  if (nr == __NR_madvise) return args[2] == direct::kPopulateRead || args[2] == direct::kPopulateWrite;
  return nr == __NR_sendto && (args[0] & direct::kMarkMask) == direct::kMark && args[3] == direct::kSendFlags &&
         args[4] == 0;
}

}  // namespace

std::span<const Row> rows() { return table().rows; }

const Row* find(u32 nr) {
  if (nr >= kMostNumbers || table().index[nr] == 0) return nullptr;
  return &table().rows[table().index[nr] - 1u];
}

bool notified(u32 nr, const u64 args[6]) {
  const Row* row = find(nr);
  if (row == nullptr) return true;
  if (row->route == Route::local || is_direct(nr, args)) return false;
  if (nr == __NR_mmap) return (args[3] & kMapKindMask) != kMapPrivateAnonymous || args[1] >= kLongMapping;
  if (row->route == Route::traced) return false;
  if (nr == __NR_clock_nanosleep) return (args[1] & kAbsoluteTime) == 0;
  if (nr == __NR_madvise) return (args[2] & kAdviceHigh) != 0 && (args[2] & 0xffffffff) != kAdviceFree;
  if (nr == __NR_membarrier) return (args[0] & kBarrierBit) != 0;
  if (nr == __NR_clock_gettime) {
    bool local = (args[0] & kClockMask) <= 1;
    for (u64 bit : kClockBits) local = local || (args[0] & (kClockSign | bit)) == bit;
    return !local;
  }
  if (nr == __NR_clock_getres) return (args[0] & kClockSign) != 0;
  if (nr == __NR_rt_sigaction) return (args[0] & kSignalMask) == SIGCHLD && args[1] != 0;
  return true;
}

}  // namespace omig::syscalls
