// SPDX-License-Identifier: Apache-2.0
// The descriptor table and the outbox, against a fake deputy that executes their batches on a table of its own.
#include <gtest/gtest.h>
#include <sys/syscall.h>

#include <random>
#include <thread>

#include "homed/host/files/descriptor_table.h"
#include "tests/unit/seeded_random.h"

namespace omig::host {
namespace {

struct FakeDescription {
  std::string path, text;
  u64 offset = 0;
};
struct FakeDescriptor {
  std::shared_ptr<FakeDescription> file;
  bool closes = false;
};
using FakeTable = std::map<i32, FakeDescriptor>;

std::string text_of(const FakeTable& table) {
  std::ostringstream text;
  for (const auto& [number, fd] : table)
    text << number << ": " << fd.file->path << '@' << fd.file->offset << ' ' << fd.closes << '\n';
  return text.str();
}

class FileLayerTest : public testing::Test, public Deputy {
 protected:
  FileLayerTest() { table.adopt(table.version(), {.known_below = kLimit}, {}); }

  std::optional<HomeFd> open(const std::string& path, bool closes = false) {
    const auto file = std::make_shared<OpenFile>(OpenFile{{.is_plain = true, .closes_at_once = true, .path = path}});
    file->identify({.st_mode = S_IFREG}, O_RDONLY);
    file->sharing = OpenFile::Sharing::none;
    file->offset = 0;
    file->deferred = {0, 9, {std::make_shared<const std::string>("old bytes")}};
    return table.open(file, closes);
  }
  void write(HomeFd fd, const std::string& text) {
    table.post_change(table.find(fd), {SYS_write}, Argument::text(text).input.first(text.size()));
  }
  void drain() {
    table.publish_all();
    outbox.await(outbox.flush(true));
  }

  long execute(u32 nr, std::span<const Argument> /*arguments*/) override {
    ADD_FAILURE() << "call " << nr << " was not posted";
    return -ENOSYS;
  }
  std::optional<wire::Reply> request(wire::Type /*type*/, std::span<const u8> /*body*/) override { return {}; }
  bool tell(wire::Type /*type*/, std::span<const u8> /*body*/) override { return false; }
  void await_end(milliseconds /*limit*/) override {}

  u32 execute_posted(const wire::PostedCall& call, std::string_view bytes) {
    const u64* const a = call.args;
    ++calls;
    if (call.nr == wire::kPostWarning) warnings += bytes;
    if (call.nr == wire::kPostReopen) {
      const auto file =
          std::make_shared<FakeDescription>(FakeDescription{std::string(bytes.substr(0, bytes.find('\0')))});
      EXPECT_TRUE(home.emplace(a[0], FakeDescriptor{file, (a[1] & O_CLOEXEC) != 0}).second);
      return file->path == "/replaced" ? ESTALE : 0;
    }
    if (call.nr == wire::kPostDuplicate || call.nr == SYS_dup3) {
      EXPECT_EQ(home.contains(a[1]), call.nr == SYS_dup3);
      home[a[1]] = {home.at(a[0]).file, a[2] != 0};
    }
    if (call.nr == SYS_close && home.erase(a[0]) == 0) ADD_FAILURE() << a[0] << " is not open";
    if (call.nr == SYS_fcntl) home.at(a[0]).closes = a[2] != 0;
    if (call.nr == SYS_lseek) home.at(a[0]).file->offset = a[1];
    if (call.nr == SYS_write || call.nr == SYS_pwrite64) home.at(a[0]).file->text += bytes;
    return call.nr == SYS_write && home.at(a[0]).file->path == "/full" ? ENOSPC : 0;
  }

  bool take_batch(u64 number, std::span<const u8> batch) {
    EXPECT_LE(batch.size(), wire::kMostBatchBytes);
    std::vector<wire::PostFailure> failures;
    wire::PostedCall call;
    for (u32 index = 0; !batch.empty(); batch = batch.subspan(sizeof call + call.bytes), ++index) {
      std::memcpy(&call, batch.data(), sizeof call);
      if (const u32 error =
              execute_posted(call, {reinterpret_cast<const char*>(batch.data()) + sizeof call, call.bytes}))
        failures.push_back({index, error});
    }
    outbox.on_reply(number, {reinterpret_cast<const u8*>(failures.data()), failures.size() * sizeof failures[0]});
    return true;
  }

  static constexpr i32 kLimit = 300;
  FakeTable home;
  int calls = 0;
  std::string warnings;
  std::function<void()> worker;  // A test runs it where it wants time to pass.
  Outbox outbox{0,
                {[this](u64 number, std::span<const u8> batch) { return take_batch(number, batch); },
                 [this](std::function<void()> work) { worker = std::move(work); }}};
  DescriptorTable table{outbox};
};

TEST_F(FileLayerTest, HomeEndsWithTheTableThatTheKernelWouldHave) {
  std::mt19937_64 random = test::seeded_random();
  FakeTable model;
  const auto lowest = [&](i32 from) {
    while (model.contains(from)) ++from;
    return from < kLimit ? std::optional(HomeFd{from}) : std::nullopt;
  };
  for (int step = 0; step < 20'000; ++step) {
    const HomeFd fd{static_cast<i32>(random() % kLimit)}, other{static_cast<i32>(random() % kLimit)};
    const bool closes = random() % 2 == 0, is_open = model.contains(fd.value);
    const u64 choice = random() % 100;
    if (choice < 25) {
      const std::optional<HomeFd> expected = lowest(0);
      ASSERT_EQ(open(std::to_string(step), closes), expected);
      if (expected)
        model[expected->value] = {std::make_shared<FakeDescription>(FakeDescription{std::to_string(step)}), closes};
    } else if (choice < 65) {
      ASSERT_EQ(table.close(fd), model.erase(fd.value) == 1);
    } else if (choice < 75) {
      const std::optional<HomeFd> expected = is_open ? lowest(other.value) : std::nullopt;
      ASSERT_EQ(table.duplicate(fd, other.value, closes), expected);
      if (expected) model[expected->value] = {model.at(fd.value).file, closes};
    } else if (choice < 77) {
      ASSERT_EQ(table.duplicate_to(fd, other, closes), is_open && fd != other);
      if (is_open && fd != other) model[other.value] = {model.at(fd.value).file, closes};
    } else if (choice < 85 && is_open) {
      ASSERT_TRUE(table.set_closes_on_exec(fd, model.at(fd.value).closes = closes));
    } else if (choice < 99 && is_open) {
      table.set_offset(table.find(fd), model.at(fd.value).file->offset = random() % 1'000);
    } else if (choice == 99) {
      drain();
      ASSERT_EQ(text_of(home), text_of(model)) << "step " << step;
    }
  }
}

TEST_F(FileLayerTest, ACallThatMayWaitLongHoldsUpNoOther) {
  constexpr std::chrono::hours kLong{1};
  for (const bool is_posted : {true, false}) {
    const u64 batch = outbox.post({SYS_umask}, {}, {}, kLong);
    std::thread sender(std::exchange(worker, nullptr));
    outbox.call_when_due(this, [] {}, kLong);
    EXPECT_EQ(outbox.post({SYS_umask}, {}, {}, kLong), batch);
    EXPECT_FALSE(outbox.is_done(batch));
    if (is_posted)
      outbox.post({SYS_umask});
    else
      outbox.call_when_due(this, [] {});
    sender.join();
    EXPECT_TRUE(outbox.is_done(batch));
  }
  EXPECT_EQ(calls, 5);
}

TEST_F(FileLayerTest, AFullBatchWaitsForOthersOnlyUntilItIsDue) {
  const u64 first = outbox.post({SYS_umask});
  const std::vector<u8> filler(wire::kMostBatchBytes - sizeof(wire::PostedCall));
  EXPECT_EQ(outbox.post({SYS_umask}, filler, {}, std::chrono::hours(1)), first + 1);
  std::exchange(worker, nullptr)();
  EXPECT_TRUE(outbox.is_done(first + 1));
}

TEST_F(FileLayerTest, AFileIsNotDelegatedDuringAnotherThreadsCall) {
  Fd memory;
  table.set_delegation(Delegation::create(&memory));
  const HomeFd fd = *open("/in");
  const auto delegate = [&] { return table.delegate(table.find(fd), {.fd = fd, .pieces = {"bytes"}}); };
  const DescriptorTable::LocalCall own(table, false);
  {
    const DescriptorTable::LocalCall other(table, false);
    EXPECT_FALSE(delegate());
  }
  EXPECT_TRUE(delegate());
}

TEST_F(FileLayerTest, HomeHearsOnlyOfWhatStaysOpen) {
  table.close(*open("/brief"));
  open("/kept");
  worker();
  EXPECT_EQ(calls, 1);
}

TEST_F(FileLayerTest, AFileThatMayBeLockedGetsNoFurtherNumberHere) {
  table.note_locks();
  const HomeFd fd = *open("/locked");
  EXPECT_FALSE(open("/locked"));
  EXPECT_FALSE(table.duplicate(fd, 0, false));
  EXPECT_FALSE(table.duplicate_to(fd, HomeFd{9}, false));
}

TEST_F(FileLayerTest, NoNumberIsGivenOutWhileHomeMayTakeIt) {
  for (const bool is_entered : {true, false}) {
    {
      DescriptorTable::HomeCall call(table);
      call.changes_numbers();
      EXPECT_FALSE(open("/a"));
      if (is_entered) call.is_entered();
    }
    EXPECT_EQ(open("/a").has_value(), is_entered);
  }
}

TEST_F(FileLayerTest, AFileThatIsReplacedMeanwhileKeepsItsBytes) {
  const HomeFd fd = *open("/replaced");
  drain();
  EXPECT_FALSE(table.is_confirmed(table.find(fd)));
  table.confirm(*this);
  EXPECT_EQ(home.at(fd.value).file->text, "old bytes");
}

TEST_F(FileLayerTest, WritesAreJoinedAndSplitInOrder) {
  const HomeFd fd = *open("/out");
  std::string all;
  for (int i = 0; i < 1'000; ++i) {
    const std::string text(i == 500 ? 200'000 : 10, static_cast<char>(i));
    write(fd, text);
    all += text;
  }
  drain();
  EXPECT_TRUE(home.at(fd.value).file->text == all);
  EXPECT_LT(calls, 10);
}

TEST(OutboxTest, ALongLinkAllowsALargerBacklog) {
  Outbox outbox(0, {[](u64, std::span<const u8>) { return true; }, [](const std::function<void()>&) {}});
  const std::vector<u8> bytes(wire::kMostPostedBytes);
  outbox.allow_backlog(0);
  outbox.post({SYS_write}, bytes);
  EXPECT_EQ(outbox.backlog(), 0);
  outbox.post({SYS_write}, bytes);
  EXPECT_NE(outbox.backlog(), 0);
  outbox.allow_backlog(3 * bytes.size());
  EXPECT_EQ(outbox.backlog(), 0);
  outbox.post({SYS_write}, bytes);
  EXPECT_NE(outbox.backlog(), 0);
}

TEST_F(FileLayerTest, ALateErrorReachesTheProgramOrElseItsStderr) {
  const HomeFd fd = *open("/full");
  write(fd, "a");
  drain();
  EXPECT_EQ(table.find(fd)->take_late_error(), ENOSPC);
  outbox.report_errors(HomeTid{7});
  write(fd, "b");
  table.close(fd);
  drain();
  EXPECT_EQ(warnings, "");
  outbox.report_errors(HomeTid{7});
  drain();
  EXPECT_NE(warnings.find("process 7 to /full has failed"), std::string::npos) << warnings;
}

TEST_F(FileLayerTest, AChangeOutdatesWhatIsKnownOfThatFileAndOfNoOther) {
  std::vector<HomeFd> fds;
  for (ino_t inode = 1; inode < kLimit; ++inode) table.find(fds.emplace_back(*open("/file")))->status.st_ino = inode;
  const Observation seen = News().ask();
  const auto is_changed = [&](HomeFd fd) { return table.is_changed_since(table.find(fd), seen); };
  write(fds.front(), "a");
  EXPECT_TRUE(is_changed(fds.front()));
  EXPECT_EQ(std::ranges::count_if(fds, is_changed), 1);
  for (const HomeFd fd : fds) write(fd, "b");
  EXPECT_TRUE(std::ranges::all_of(fds, is_changed));
}

TEST(NewsTest, ATicketCoversItsReplyAndWhatCameBeforeIt) {
  using Coverage = News::Coverage;
  News news;
  EXPECT_EQ(news.coverage(0, {}), Coverage::missing);
  const u64 first = next_tick();
  news.note_signal(HomeTid{7}, 1);
  news.note(first, HomeTid{7}, 1);
  EXPECT_EQ(news.coverage(0, {}), Coverage::announced);
  EXPECT_EQ(news.coverage(0, {first}), Coverage::complete);

  const u64 second = next_tick();
  news.note();  // Another thread's reply may have left home later.
  news.note(second);
  EXPECT_EQ(news.coverage(0, {second}), Coverage::missing);
  EXPECT_EQ(news.coverage(next_tick(), {}), Coverage::complete);
}

}  // namespace
}  // namespace omig::host
