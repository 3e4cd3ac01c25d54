// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "homed/host/files/name_tree.h"

namespace omig::host {
namespace {

class BlockPoolTest : public testing::Test {
 protected:
  using File = std::shared_ptr<BlockPool::Slots>;
  static constexpr u64 kBytes = 1'000, kWithOverhead = kBytes + 256;

  BlockPoolTest() { pool.set_most_bytes(200 * kWithOverhead); }

  // Reads so many blocks from the start, and returns how many of them were missing.
  u64 pass(const File& over, u64 blocks, bool travels = true) {
    u64 missed = 0;
    for (u64 number = 0; number < blocks; ++number) {
      if (!(*over)[number].bytes.expired()) continue;
      pool.keep(over, number, std::make_shared<const std::string>(kBytes, 'x'), travels);
      ++missed;
    }
    return missed;
  }
  static auto kept(const File& of) {
    return std::ranges::count_if(*of, [](const auto& each) { return !each.second.bytes.expired(); });
  }

  BlockPool pool{10 * kWithOverhead};
  File file = std::make_shared<BlockPool::Slots>(), stream = std::make_shared<BlockPool::Slots>();
};

TEST_F(BlockPoolTest, KeepsWhatIsReadAgainUntilStreamsPushItOut) {
  EXPECT_EQ(pass(file, 100), 100U);
  EXPECT_EQ(kept(file), 10);
  EXPECT_EQ(pass(file, 100), 90U);
  EXPECT_EQ(pass(file, 100), 0U);
  pass(stream, 50'000);
  EXPECT_EQ(kept(stream), 10);
  EXPECT_LT(file->size() + stream->size(), 40'000U);
}

TEST_F(BlockPoolTest, DoesNotGrowForWhatCannotFitOrIsOnThisNode) {
  for (int i = 0; i < 2; ++i) pass(file, 300);
  for (int i = 0; i < 2; ++i) pass(stream, 100, false);
  EXPECT_FALSE(pool.has_grown());
}

TEST_F(BlockPoolTest, GivesWayWhenTheNodeRunsShortOfMemory) {
  constexpr u64 kGiB = 1 << 30;
  NameTree tree;
  const auto large = std::make_shared<NameNode>();
  large->attributes.status.stx_size = 500 * kBlockBytes;
  tree.fit_pools_to({.free_bytes = kGiB, .total_bytes = kGiB});
  EXPECT_FALSE(tree.pool_of(*large).reserve(kGiB / 8));
  ASSERT_TRUE(tree.pool_of(*large).reserve(large->size()));
  for (u64 number = 0; number < 500; ++number)
    tree.keep(large, number, std::make_shared<const std::string>(kBlockBytes, 'x'));
  EXPECT_EQ(kept({large, &large->blocks}), 500);
  tree.fit_pools_to({.free_bytes = kGiB / 5, .total_bytes = kGiB});
  EXPECT_LT(kept({large, &large->blocks}), 400);
}

}  // namespace
}  // namespace omig::host
