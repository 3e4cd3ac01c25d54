// SPDX-License-Identifier: Apache-2.0
// The rounds of a pre-copy, with this process as the one that moves.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cstring>

#include "homed/host/memory/pre_copy.h"
#include "lib/abi/userfaultfd.h"

namespace omig::host {
namespace {

// A failed move or a checkpoint may have left marks. The test sets such marks itself.
TEST(PreCopyRounds, TrustNoOldMarkIfTheFirstIsCutShort) {
  constexpr u64 kBytes = 32 << 20;
  auto* const memory =
      static_cast<u8*>(mmap(nullptr, 2 * kBytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0));
  std::memset(memory, 'x', kBytes);
  const auto start = reinterpret_cast<u64>(memory);
  const Ranges area(Range(start, start + kBytes));
  WriteTracker tracker{Fd(static_cast<int>(syscall(SYS_userfaultfd, O_CLOEXEC | abi::kUffdUserModeOnly)))};
  tracker.start(getpid(), area);
  if (tracker.areas.empty()) GTEST_SKIP() << "This kernel does not track writes.";
  Ranges marked;
  ASSERT_TRUE(tracker.mark(getpid(), &marked));

  PageStatistics statistics;
  PreCopy pre_copy(area, std::move(tracker), &statistics);
  PageDigests digests(pre_copy.digest_key());
  const u64 changed = start + kBytes - kPageSize, unchanged = changed - kPageSize;
  pre_copy.assume(changed, digests.of(std::vector<u8>(kPageSize, 'y')));
  pre_copy.assume(unchanged, digests.of(std::vector<u8>(kPageSize, 'x')));

  Ranges sent;
  RunTarget target([&](u64 address, std::span<u8> bytes) {
    if (sent.empty()) std::memset(memory + kBytes, 'x', kBytes);  // This growth ends the round.
    sent += Range(address, address + bytes.size());
    return true;
  });
  Pausable process;
  Throttle throttle(process, getpid());
  ASSERT_TRUE(pre_copy.send_rounds({getpid(), throttle, 0}, target));
  ASSERT_FALSE(boost::icl::contains(sent, changed));
  ASSERT_TRUE(pre_copy.finish(getpid(), target, false));
  EXPECT_TRUE(boost::icl::contains(sent, changed));
  EXPECT_FALSE(boost::icl::contains(sent, unchanged));
  munmap(memory, 2 * kBytes);
}

}  // namespace
}  // namespace omig::host
