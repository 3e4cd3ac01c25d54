// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include <algorithm>
#include <random>

#include "homed/host/files/delegation_window.h"
#include "tests/unit/seeded_random.h"

namespace omig::host {
namespace {

TEST(DelegationWindowTest, EachExtentHasTheFilesBytes) {
  std::mt19937_64 random = test::seeded_random();
  std::string file(1 << 20, '\0'), memory(DelegationWindow::kBytes, '\0');
  std::ranges::generate(file, std::ref(random));
  DelegationWindow window(reinterpret_cast<u8*>(memory.data()));
  for (int i = 0; i < 2'000; ++i) {
    const u64 offset = random() % file.size();
    const std::string_view bytes = std::string_view(file).substr(offset, 1 + random() % (2U << random() % 18));
    const size_t cut = random() % bytes.size();
    window.add(offset, std::array{bytes.substr(0, cut), bytes.substr(cut)});
    ASSERT_TRUE(window.has(offset, std::min(bytes.size(), DelegationWindow::kBytes)));
    for (const DelegationWindow::Extent& each : window.extents())
      ASSERT_TRUE(memory.compare(each.in_window, each.bytes, file, each.offset, each.bytes) == 0) << "step " << i;
  }
}

TEST(DelegationWindowTest, KeepsTheLatestExtentsOfOneFile) {
  std::vector<u8> memory(DelegationWindow::kBytes);
  DelegationWindow window(memory.data());
  const auto file = std::make_shared<int>(), other = std::make_shared<int>();
  window.reset(file);
  for (u64 i = 0; i <= direct::DelegatedFile::kExtents; ++i) window.add(10 * i, std::array{std::string_view("four")});
  EXPECT_FALSE(window.has(0, 1));
  EXPECT_TRUE(window.has(11, 3));
  EXPECT_FALSE(window.has(11, 4));
  EXPECT_FALSE(window.has(9, 2));
  EXPECT_TRUE(window.is_of(file));
  EXPECT_FALSE(window.is_of(other));
  window.reset(other);
  EXPECT_FALSE(window.has(11, 3));
}

}  // namespace
}  // namespace omig::host
