// SPDX-License-Identifier: Apache-2.0
// Batches of pages: what is read, what travels, and what a receiver refuses.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/mman.h>
#include <unistd.h>

#include <cstring>

#include "homed/host/memory/page_batch.h"

namespace omig::host {
namespace {

// Of its five pages the second cannot be read by the program, and the fourth is not mapped.
class HostPageBatch : public testing::Test {
 protected:
  void SetUp() override {
    for (size_t i = 0; i < kPages; ++i) std::memset(memory_ + i * kPageSize, static_cast<int>('a' + i), kPageSize);
    ASSERT_EQ(mprotect(memory_ + kPageSize, kPageSize, PROT_NONE), 0);
    const Fd mem(open("/proc/self/mem", O_RDONLY | O_CLOEXEC));
    const Ranges all(Range(address(0), address(kPages)));
    ASSERT_EQ(munmap(memory_ + 3 * kPageSize, kPageSize), 0);
    batch_.for_each_of(all, [&] {
      batch_.read(getpid(), mem);
      return true;
    });
  }
  void TearDown() override {
    munmap(memory_, 3 * kPageSize);
    munmap(memory_ + 4 * kPageSize, kPageSize);
  }

  u64 address(size_t page) const { return reinterpret_cast<u64>(memory_) + page * kPageSize; }
  std::vector<u8> message(bool compresses) {
    const std::span<u8> bytes = encoder_.encode(batch_.pages(), compresses);
    return {bytes.begin(), bytes.end()};
  }

  static constexpr size_t kPages = 5;
  u8* const memory_ =
      static_cast<u8*>(mmap(nullptr, kPages* kPageSize, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0));
  PageBatch batch_;
  BatchEncoder encoder_;
  BatchDecoder decoder_;
};

TEST_F(HostPageBatch, CarriesAllPagesThatAreMapped) {
  for (const bool compresses : {false, true}) {
    const std::vector<u8> bytes = message(compresses);
    EXPECT_EQ(bytes.size() < kPageSize, compresses);
    const auto pages = decoder_.decode(bytes).value_or(BatchDecoder::Pages());
    ASSERT_EQ(pages.runs.size(), 2U);
    EXPECT_EQ(pages.runs[0].bytes, 3 * kPageSize);
    EXPECT_EQ(pages.runs[1].address, address(4));
    std::string expected;
    for (const char letter : {'a', 'b', 'c', 'e'}) expected.append(kPageSize, letter);
    EXPECT_TRUE(std::ranges::equal(pages.bytes, expected));
  }
}

TEST_F(HostPageBatch, IsRefusedIfItsSizesDisagree) {
  for (const bool compresses : {false, true}) {
    const std::vector<u8> whole = message(compresses);
    for (size_t size = 0; size < whole.size(); size += size < 64 ? 1 : 61)
      EXPECT_FALSE(decoder_.decode(std::span(whole).first(size))) << size;
    for (const u64 bytes :
         {u64{0}, u64{1}, u64{kPageSize}, u64{4 * kPageSize}, wire::kBatchBytes, 0 - u64{kPageSize}}) {
      std::vector<u8> changed = whole;
      std::memcpy(&changed[sizeof(wire::PagesHead) + offsetof(wire::PageRun, bytes)], &bytes, sizeof bytes);
      EXPECT_FALSE(decoder_.decode(changed)) << bytes;
    }
    std::vector<u8> too_many = whole;
    too_many[offsetof(wire::PagesHead, runs)] = wire::kBatchPages + 1;
    EXPECT_FALSE(decoder_.decode(too_many));
  }
}

}  // namespace
}  // namespace omig::host
