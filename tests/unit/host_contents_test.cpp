// SPDX-License-Identifier: Apache-2.0
// Reading ahead, the store of contents and posted writes, against a deputy whose file is a string.
#include <gtest/gtest.h>
#include <openssl/evp.h>
#include <sys/syscall.h>

#include <thread>

#include "homed/host/files/content_store.h"
#include "homed/host/files/new_file.h"
#include "homed/host/files/open_file.h"
#include "homed/host/files/posted_writes.h"
#include "lib/os/file.h"
#include "tests/unit/temporary_directory.h"

namespace omig::host {
namespace {

class StringDeputy final : public Deputy {
 public:
  Described describe() const {
    struct stat status {};
    status.st_mode = S_IFREG;
    status.st_size = std::ssize(text);
    status.st_ctime = changed_s;
    Described made;
    std::memcpy(made.status, &status, sizeof status);
    made.fs_type = EXT4_SUPER_MAGIC;
    made.now_s = now_s;
    made.free_bytes = 1ULL << 40;
    made.size_limit = RLIM_INFINITY;
    return made;
  }

  long execute(u32 nr, std::span<const Argument> arguments) override {
    ++calls;
    if (nr == SYS_write) {
      const size_t taken = std::min(arguments[1].input.size(), room - text.size());
      text.append(arguments[1].input.begin(), arguments[1].input.begin() + static_cast<long>(taken));
      return taken == 0 ? -EDQUOT : static_cast<long>(taken);
    }
    const std::string part = text.substr(std::min<size_t>(arguments[3].value, text.size()), arguments[2].value);
    std::ranges::copy(part, arguments[1].output.begin());
    std::ranges::copy(bytes_of(describe()), arguments[5].output.begin());
    return std::ssize(part);
  }
  std::optional<wire::Reply> request(wire::Type /*type*/, std::span<const u8> /*body*/) override { return {}; }
  bool tell(wire::Type /*type*/, std::span<const u8> /*body*/) override { return false; }
  void await_end(milliseconds /*limit*/) override {}

  std::string text = "old text";
  size_t room = 1'000;
  i64 changed_s = 1'000, now_s = 2'000;
  int calls = 0;
};

class ContentsTest : public testing::Test {
 protected:
  OpenFile open() { return {HomeFd{3}, home.describe(), news, news->count(), store.path()}; }
  std::string read(OpenFile& file) {
    if (!file.can_read(0, 100) && !file.fetch(home, 0, 100)) return "it is left to home";
    const std::span<const u8> bytes = file.read(0, 100).value();
    return {bytes.begin(), bytes.end()};
  }

  test::TemporaryDirectory store;
  StringDeputy home;
  const std::shared_ptr<News> news = std::make_shared<News>();
};

TEST_F(ContentsTest, ASettledFileTravelsOncePerVersion) {
  OpenFile first = open();
  EXPECT_EQ(read(first), "old text");
  home.text = "bad text";  // The store must answer for the same version, so this is never seen.
  OpenFile second = open();
  EXPECT_EQ(read(second), "old text");
  EXPECT_EQ(news->count(), 0U);

  home.text = "new text";
  ++home.changed_s;
  news->note();
  EXPECT_EQ(read(second), "it is left to home");
  OpenFile third = open();
  EXPECT_EQ(read(third), "new text");
}

TEST_F(ContentsTest, AYoungFileIsReadAgainAfterNewsAndNeverStored) {
  home.now_s = home.changed_s + 5;
  OpenFile file = open();
  EXPECT_EQ(read(file), "old text");
  home.text = "new text";  // A store through a mapping leaves the ctime as it is.
  news->note();
  EXPECT_EQ(read(file), "new text");
  EXPECT_EQ(file.stored_content(home), nullptr);
  EXPECT_TRUE(std::filesystem::is_empty(store.path()));
}

TEST_F(ContentsTest, OnlyTheSameBytesOnThisNodeAreTaken) {
  const std::string own = store / "own";
  NameContent content{home.describe()};
  ASSERT_EQ(EVP_Digest("old text", 8, content.hash.data(), nullptr, EVP_sha256(), nullptr), 1);
  ASSERT_TRUE(write_file_in_place(own, "bad text"));
  ASSERT_EQ(chmod(store.path().c_str(), 0755) | chmod(own.c_str(), 0644), 0);
  EXPECT_FALSE(store_from_this_node(store.path(), own, content));
  EXPECT_FALSE(open_stored_content(store.path(), content.opened));
  ASSERT_TRUE(write_file_in_place(own, "old text"));
  ASSERT_TRUE(store_from_this_node(store.path(), own, content));
  ASSERT_TRUE(write_file_in_place(own, "bad text"));
  OpenFile file = open();
  EXPECT_EQ(read(file), "old text");
  EXPECT_EQ(home.calls, 0);
}

TEST(NewFileTest, ReportsALateErrorOnce) {
  NewFile file;
  file.note_posted({});
  EXPECT_FALSE(file.is_confirmed());
  EXPECT_TRUE(file.take_reply({.checked_error = EDQUOT}));
  EXPECT_FALSE(file.take_reply({}));
  EXPECT_EQ(file.take_error(HomeFd{1}), EDQUOT);
  EXPECT_EQ(file.take_error(HomeFd{1}), 0);
}

TEST(NewFileTest, KeepsALateErrorFromOtherDescriptorsWhileTheFileIsOpen) {
  StringDeputy home;
  home.text.clear();
  NewFile file;
  file.note_created(HomeFd{3}, home.describe(), true);
  file.note_posted({});
  file.take_reply({.checked_error = EIO});
  EXPECT_EQ(file.take_error(HomeFd{1}), 0);
  EXPECT_EQ(file.take_error(HomeFd{3}), EIO);
}

TEST(PostedWritesTest, JoinsNeighboursAndReportsALateErrorOnce) {
  const auto home = std::make_shared<StringDeputy>();
  home->text.clear();
  home->room = 5;
  std::function<void()> sender;
  PostedWrites writes(
      [&](std::function<void()> work) {
        sender = std::move(work);
        return true;
      },
      std::make_shared<News>());
  const HomeFd fd{3};
  const std::array<u8, 2> bytes{'a', 'b'};
  EXPECT_FALSE(writes.post(home, fd, bytes)) << "The first write must be executed at home.";
  writes.note_written(fd, 0);
  writes.grant(fd, home->describe(), 0);
  for (int i = 0; i < 3; ++i) ASSERT_TRUE(writes.post(home, fd, bytes));
  EXPECT_FALSE(writes.is_drained());
  const std::jthread worker(sender);
  writes.drain();
  EXPECT_EQ(home->text, "ababa");
  EXPECT_EQ(home->calls, 2);
  EXPECT_EQ(writes.take_error(fd), EDQUOT);
  EXPECT_EQ(writes.take_error(fd), 0);
  EXPECT_FALSE(writes.post(home, fd, bytes));
}

}  // namespace
}  // namespace omig::host
