// SPDX-License-Identifier: Apache-2.0
// Deferred opens against a deputy that executes its calls in this process.
#include <gtest/gtest.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <fstream>

#include "homed/host/files/deferred_opens.h"
#include "homed/host/files/description.h"
#include "homed/host/files/free_numbers.h"
#include "lib/os/file.h"
#include "tests/unit/temporary_directory.h"

namespace omig::host {
namespace {

class OwnProcessDeputy final : public Deputy {
 public:
  long execute(u32 nr, std::span<const Argument> arguments) override {
    std::array<u64, 6> values{};
    for (size_t i = 0; i < arguments.size(); ++i)
      values.at(i) = arguments[i].is_pointer ? reinterpret_cast<u64>(arguments[i].input.data()) : arguments[i].value;
    ++calls;
    const long result = syscall(nr, values[0], values[1], values[2], values[3], values[4], values[5]);
    if (result < 0) return -errno;
    if (arguments.back().describes)
      fstat(static_cast<int>(result), reinterpret_cast<struct stat*>(arguments.back().output.data()));
    return result;
  }
  std::optional<wire::Reply> request(wire::Type /*type*/, std::span<const u8> /*body*/) override { return {}; }
  bool tell(wire::Type /*type*/, std::span<const u8> /*body*/) override { return false; }
  void await_end(std::chrono::milliseconds /*limit*/) override {}

  int calls = 0;
};

class DeferredOpensTest : public testing::Test {
 protected:
  static constexpr HomeFd kFirst{700}, kSecond{701};

  void SetUp() override {
    std::ofstream(path) << "the old bytes";
    std::ofstream(directory / "copy") << "the old bytes";
    struct stat status {};
    ASSERT_EQ(stat(path.c_str(), &status), 0);
    const auto content = std::make_shared<const Fd>(open((directory / "copy").c_str(), O_RDONLY));
    ASSERT_TRUE(opens.open(kFirst, {home, path, O_RDONLY, status.st_dev, status.st_ino, content}, true));
  }
  void TearDown() override { close_range(kFirst.value, kSecond.value, 0); }

  test::TemporaryDirectory directory;
  const std::string path = directory / "file";
  const std::shared_ptr<OwnProcessDeputy> home = std::make_shared<OwnProcessDeputy>();
  DeferredOpens opens{[](const std::function<void()>& /*worker*/) { return true; }};
};

TEST_F(DeferredOpensTest, HomeNeverHearsOfWhatIsClosedFirst) {
  EXPECT_TRUE(opens.close(kFirst));
  opens.settle();
  EXPECT_EQ(home->calls, 0);
}

TEST_F(DeferredOpensTest, DuplicatesShareAnOffsetButNotTheirFlags) {
  ASSERT_TRUE(opens.duplicate(kFirst, kSecond, false));
  opens.settle();
  EXPECT_TRUE(opens.is_settled());
  EXPECT_FALSE(opens.close(kFirst));
  EXPECT_EQ(lseek(kFirst.value, 4, SEEK_SET), 4);
  EXPECT_EQ(read_to_end(kSecond.value, 99), "old bytes");
  EXPECT_EQ(fcntl(kFirst.value, F_GETFD), FD_CLOEXEC);
  EXPECT_EQ(fcntl(kSecond.value, F_GETFD), 0);
}

TEST_F(DeferredOpensTest, AFileThatIsReplacedMeanwhileKeepsItsBytes) {
  std::ofstream(directory / "new") << "new";
  ASSERT_EQ(rename((directory / "new").c_str(), path.c_str()), 0);
  opens.settle();
  EXPECT_EQ(read_to_end(kFirst.value, 99), "the old bytes");
  EXPECT_EQ(fcntl(kFirst.value, F_GETFL) & O_ACCMODE, O_RDONLY);
}

TEST_F(DeferredOpensTest, AFileThatIsRemovedMeanwhileKeepsItsBytes) {
  ASSERT_EQ(unlink(path.c_str()), 0);
  opens.settle();
  EXPECT_EQ(read_to_end(kFirst.value, 99), "the old bytes");
  EXPECT_EQ(fcntl(kFirst.value, F_GETFD), FD_CLOEXEC);
}

TEST_F(DeferredOpensTest, AFileThatWasOnlyMappedIsMappedAtHomeWithItsOldBytes) {
  void* const page = mmap(nullptr, kPageSize, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  const auto address = reinterpret_cast<u64>(page);
  ASSERT_TRUE(
      opens.post_mmap(home, {SYS_mmap, {address, kPageSize, PROT_READ, MAP_PRIVATE | MAP_FIXED, kFirst.value}}));
  ASSERT_TRUE(opens.close(kFirst));
  EXPECT_FALSE(opens.is_settled());
  std::ofstream(directory / "new") << "new";
  ASSERT_EQ(rename((directory / "new").c_str(), path.c_str()), 0);
  opens.settle();
  EXPECT_TRUE(opens.is_settled());
  EXPECT_STREQ(static_cast<const char*>(page), "the old bytes");
  EXPECT_EQ(fcntl(kFirst.value, F_GETFD), -1);
  munmap(page, kPageSize);
}

TEST_F(DeferredOpensTest, APostedCloseComesBeforeTheOpenThatReusesItsNumber) {
  ASSERT_EQ(dup2(STDIN_FILENO, kSecond.value), kSecond.value);
  ASSERT_TRUE(opens.post(home, {SYS_close, {kSecond.value}}));
  ASSERT_TRUE(opens.duplicate(kFirst, kSecond, false));
  opens.settle();
  EXPECT_EQ(read_to_end(kSecond.value, 99), "the old bytes");
}

TEST(FreeNumbers, AreKnownOnlyBelowWhatHomeHasGivenOutAndUntilNews) {
  FreeNumbers numbers;
  numbers.note_taken(1, HomeFd{5});
  numbers.note_closed(HomeFd{9});
  EXPECT_FALSE(numbers.lowest(1));
  numbers.note_closed(HomeFd{5});
  numbers.note_closed(HomeFd{3});
  EXPECT_EQ(numbers.lowest(1), HomeFd{3});
  EXPECT_EQ(numbers.lowest(1, 4), HomeFd{5});
  EXPECT_FALSE(numbers.lowest(2));
  numbers.note_taken(2, HomeFd{0});
  EXPECT_FALSE(numbers.lowest(2));
}

}  // namespace
}  // namespace omig::host
