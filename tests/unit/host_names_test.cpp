// SPDX-License-Identifier: Apache-2.0
// A host's tree of names, fed by the file server's watches without a network between them.
#include <gtest/gtest.h>
#include <linux/magic.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/vfs.h>

#include <filesystem>
#include <fstream>
#include <random>

#include "homed/host/files/name_tree.h"
#include "homed/host/fileserver/name_stream.h"
#include "homed/host/fileserver/prefetch_lists.h"
#include "homed/host/fileserver/request_queue.h"
#include "homed/host/fileserver/watched_tree.h"
#include "homed/host/store/content_store.h"
#include "homed/host/store/files.h"
#include "lib/link/file_hello.h"
#include "lib/os/mounts.h"
#include "tests/unit/seeded_random.h"
#include "tests/unit/temporary_directory.h"

namespace omig::host {
namespace {

class NamesTest : public testing::Test {
 protected:
  // Returns 0 or the errno of the lookup, and -1 if it is left to home.
  int look_up(WatchedTree& server, const std::string& path) {
    for (int tries = 0; tries < 10; ++tries) {
      for (const NameItem& change : server.take_changes()) tree.apply(change);
      const Walk walk = tree.walk({}, path, true, Need::attributes);
      size = walk.attributes.status.stx_size;
      if (walk.outcome != Walk::Outcome::miss) return walk.outcome == Walk::Outcome::at_home ? -1 : walk.error;
      ++questions;
      NameMessage answer;
      server.look_up(walk.question.path, *walk.question.as<u32>(), &answer);
      for (const NameItem& item : answer) tree.apply(item);
    }
    return -1;
  }

  test::TemporaryDirectory directory;
  NameTree tree;
  u64 size = 0;
  int questions = 0;
};

TEST_F(NamesTest, AsksOnceUntilSomethingChanges) {
  WatchedTree server;
  const std::string file = directory / "file";
  EXPECT_EQ(look_up(server, file), ENOENT);
  std::ofstream(file) << "abc";
  EXPECT_EQ(look_up(server, file), 0);
  const int asked = questions;
  EXPECT_EQ(look_up(server, file + "/x"), ENOTDIR);
  EXPECT_EQ(look_up(server, file), 0);
  EXPECT_EQ(questions, asked);
  std::ofstream(file, std::ios::app) << "de";
  EXPECT_EQ(look_up(server, file), 0);
  EXPECT_EQ(size, 5U);
}

TEST_F(NamesTest, AFileIsStableOnlyWhileNobodyCanWriteToIt) {
  WatchedTree server;
  const std::string file = directory / "file";
  const auto is_stable = [&] {
    return look_up(server, file) == 0 && tree.walk({}, file, true, Need::nothing).is_stable();
  };
  std::ofstream(file) << "abc";
  if (struct statfs system{}; statfs(file.c_str(), &system) == 0 && system.f_type == OVERLAYFS_SUPER_MAGIC)
    GTEST_SKIP() << "a lease does not see mappings below an overlay";
  EXPECT_TRUE(is_stable());
  const Fd reader(open(file.c_str(), O_RDONLY));
  EXPECT_EQ(std::ranges::count(server.take_changes(), file, &NameItem::path), 0);
  void* const bytes = mmap(nullptr, 3, PROT_WRITE, MAP_SHARED, Fd(open(file.c_str(), O_RDWR)).get(), 0);
  ASSERT_NE(bytes, MAP_FAILED);
  EXPECT_FALSE(is_stable());
  munmap(bytes, 3);
  EXPECT_TRUE(is_stable());
}

TEST_F(NamesTest, ASweepFindsChangesWithoutAnEvent) {
  WatchedTree server;
  const std::string before = directory / "before", after = directory / "after";
  std::ofstream(before) << "abc";
  const auto errors = [&] { return std::pair(look_up(server, before), look_up(server, after)); };
  ASSERT_EQ(errors(), std::pair(0, ENOENT));
  ASSERT_EQ(rename(before.c_str(), after.c_str()), 0);
  for (std::array<char, 4096> lost{}; read(server.inotify_fd(), lost.data(), lost.size()) > 0;) continue;
  ASSERT_EQ(errors(), std::pair(0, ENOENT));
  server.sweep();
  EXPECT_EQ(errors(), std::pair(ENOENT, 0));
}

TEST_F(NamesTest, TheServerResolvesLinksAsTheKernelDoes) {
  namespace fs = std::filesystem;
  WatchedTree server;
  fs::create_directories(directory / "a/b");
  std::ofstream(directory / "a/file") << "abc";
  fs::create_symlink("a/b/", directory / "deep");
  fs::create_symlink(directory / "deep/../file", directory / "link");
  fs::create_symlink("loop", directory / "loop");
  fs::create_symlink("/proc/self/status", directory / "opaque");
  ASSERT_EQ(look_up(server, directory / "."), 0);
  for (const char* name : {"link", "deep/.././/file", "deep", "deep/.."}) {
    NameMessage answer;
    ASSERT_TRUE(server.resolve(directory / name, &answer)) << name;
    EXPECT_EQ(answer.back().path, fs::canonical(directory / name));
    for (const NameItem& item : answer) tree.apply(item);
    EXPECT_EQ(tree.walk({}, answer.back().path, true, Need::nothing).outcome, Walk::Outcome::found);
  }
  for (NameMessage answer; const char* name : {"loop", "opaque", "absent", "link/", "link/../file", "deep/../link"})
    EXPECT_FALSE(server.resolve(directory / name, &answer)) << name;
}

TEST_F(NamesTest, ALongDetourBehindALinkGetsAShortAnswer) {
  WatchedTree server;
  std::filesystem::create_symlink(".", directory / "link");
  ASSERT_EQ(look_up(server, directory / "."), 0);
  std::string path = directory / "link";
  while (path.size() < 4'000) path += "/.";
  NameMessage answer;
  EXPECT_FALSE(server.resolve(path, &answer));
  EXPECT_LE(answer.size(), 64U);
}

TEST_F(NamesTest, AFileThatHasGrownGetsNoDigest) {
  std::ofstream(directory / "file") << "abc";
  const Fd file = open_quietly(directory / "file");
  EXPECT_TRUE(digest_of_file(file.get(), 3, {}, [] {}));
  EXPECT_FALSE(digest_of_file(file.get(), 2, {}, [] {}));
}

TEST_F(NamesTest, LeavesProcAndDevicesToHome) {
  WatchedTree server;
  EXPECT_EQ(look_up(server, "/proc/self/status"), -1);
  EXPECT_EQ(look_up(server, "/dev/null"), -1);
}

TEST_F(NamesTest, StaysTrueWhenItsWatchesAreUsedUp) {
  WatchedTree server(8);
  for (const char* text : {"a", "bb"})
    for (int i = 0; i < 30; ++i) {
      std::ofstream(directory / std::to_string(i)) << text;
      ASSERT_EQ(look_up(server, directory / std::to_string(i)), 0);
      EXPECT_EQ(size, std::strlen(text));
    }
}

TEST_F(NamesTest, SurveysGoOnWhenMostWatchesAreInUse) {
  WatchedTree server(100);
  for (int number = 0; number < 70; ++number) look_up(server, directory / std::to_string(number));
  mkdir((directory / "small").c_str(), 0700);
  for (const char* const name : {"small/a", "small/b"}) std::ofstream(directory / name) << "";
  EXPECT_EQ(look_up(server, directory / "small"), 0);
  for (const size_t most : {3, 4}) {  // Its listing has "." and "..".
    NameMessage answer;
    server.survey(directory / "small", most, &answer);
    EXPECT_EQ(std::ranges::count(answer, NameItem::Kind::present, &NameItem::kind), most == 4 ? 2 : 0);
  }
}

TEST_F(NamesTest, ALargeDirectoryIsNotListedAgainForEachNewFile) {
  WatchedTree server;
  for (int number = 0; number < 1'000; ++number) std::ofstream(directory / ("old-output-" + std::to_string(number)));
  ASSERT_EQ(look_up(server, directory / "output"), ENOENT);
  i64 listings = 0;
  for (int number = 0; number < 100; ++number) {
    const std::string output = directory / ("output" + std::to_string(number));
    std::ofstream(output) << "abc";
    ASSERT_EQ(look_up(server, directory_of(output)), 0);
    NameMessage answer;
    server.look_up(output + ".next", 0, &answer);
    listings += std::ranges::count(answer, NameItem::Kind::listing, &NameItem::kind);
    for (const NameItem& change : server.take_changes()) tree.apply(change);
  }
  EXPECT_EQ(listings, 1);
}

TEST_F(NamesTest, ItSeldomAsksWhetherTheNextOutputExists) {
  WatchedTree server;
  for (int i = 0; i < 600; ++i) {
    const std::string output = directory / ("output" + std::to_string(i));
    ASSERT_EQ(look_up(server, output), ENOENT);
    std::ofstream(output) << i;
  }
  EXPECT_LT(questions, 20);
}

TEST_F(NamesTest, AChangingDirectoryHidesNoName) {
  std::mt19937_64 random = test::seeded_random();
  const auto any_name = [&] { return directory / std::to_string(random() % 3'000); };
  WatchedTree server;
  for (int round = 0; round < 300; ++round) {
    std::vector<std::string> names{any_name()};
    for (u64 changes = random() % 10 == 0 ? random() % 300 : 1; changes > 0; --changes) {
      const std::string name = names.emplace_back(any_name());
      std::error_code ignored;
      switch (random() % 4) {
        case 0: std::ofstream(name).flush(); break;
        case 1: std::filesystem::create_directory(name, ignored); break;
        case 2: std::filesystem::rename(any_name(), name, ignored); break;
        default: std::filesystem::remove(name, ignored);
      }
    }
    if (random() % 20 == 0) server.sweep();
    if (NameMessage for_another_host; random() % 20 == 0) server.look_up(directory / "none", 0, &for_another_host);
    std::ranges::shuffle(names, random);
    for (const std::string& name : names)
      ASSERT_EQ(look_up(server, name), std::filesystem::exists(name) ? 0 : ENOENT) << name << " in round " << round;
  }
}

TEST(AccessList, KeepsThePositionsOfItsNewestEntries) {
  using enum NameItem::Kind;
  AccessList entries;
  for (size_t number = 0; number <= AccessList::kMostEntries; ++number)
    entries.add(fetch, "/" + std::to_string(number));
  EXPECT_EQ(entries.add(fetch, "/7"), nullptr);
  EXPECT_EQ(entries.add(fetch, "relative"), nullptr);
  EXPECT_EQ(entries.add(confirm, "/7"), nullptr);
  EXPECT_EQ(entries.find(fetch, "/0"), std::nullopt);
  EXPECT_EQ(entries.find(list, "/7"), std::nullopt);
  EXPECT_EQ(entries.find(fetch, "/7"), 7U);
  EXPECT_EQ(entries.at(7).path, "/7");
}

TEST_F(NamesTest, AHostGetsEachEntryOfAListOnceAndAddsOnlyToItsOwnPrograms) {
  const auto report = [](const std::string& path) {
    return NameItem{NameItem::Kind::accessed, "/bin/cc", encode_items(NameMessage{{NameItem::Kind::fetch, path}})};
  };
  const auto sent_to = [](PrefetchLists& lists, PrefetchLists::Positions& host) {
    NameMessage answer;
    lists.pass_on(host, "/bin/cc", &answer);
    std::string paths;
    for (const NameItem& item : answer)
      for (const NameItem& entry : decode_items(item.data).value_or(NameMessage())) paths += entry.path;
    return paths;
  };
  PrefetchLists lists(directory / ".");
  PrefetchLists::Positions first, second, stranger;
  EXPECT_EQ(sent_to(lists, first), "");
  lists.take_report(first, report("/a"));
  lists.take_report(stranger, report("/wrong"));
  EXPECT_EQ(sent_to(lists, first), "");
  EXPECT_EQ(sent_to(lists, second), "/a");
  lists.take_report(second, report("/b"));
  EXPECT_EQ(sent_to(lists, first), "/b");
  lists.save();
  PrefetchLists restarted(directory / ".");
  EXPECT_EQ(sent_to(restarted, stranger), "/a/b");
}

TEST_F(NamesTest, AFileThatAGuestHasMappedNeedNotComeWithAMove) {
  const std::string store = directory / ".";
  FileCatalogue catalogue(store);
  const auto offer_of = [&](const std::string& bytes) {
    std::ofstream(directory / bytes) << bytes;
    const Fd fd(open((directory / bytes).c_str(), O_RDONLY));
    struct stat status{};
    fstat(fd.get(), &status);
    return image::File{"/only/at/home", bytes.size(), catalogue.hash_of(fd.get(), status)};
  };
  const struct stat version{.st_ino = 7, .st_size = 4};
  ASSERT_TRUE(store_content(store, version, [](u64) { return std::make_shared<std::string>("same"); }));
  const auto finds = [&](const std::string& bytes, const std::string& name) {
    return catalogue.open_same(offer_of(bytes), FileCatalogue::Reader::self, name).valid();
  };
  EXPECT_TRUE(finds("same", name_of_version(version)));
  EXPECT_FALSE(finds("else", name_of_version(version)));
  EXPECT_FALSE(finds("same", name_of_version({.st_ino = 8, .st_size = 4})));
  EXPECT_FALSE(finds("same", "../same"));
}

TEST_F(NamesTest, TheStoreTakesOnlyTheExpectedBytes) {
  const struct stat version{.st_size = 3};
  FileHasher hasher(DigestMethod::keyed_by(std::string(64, '1')));
  hasher.add("abc", 3);
  const std::optional<FileDigest> hash = hasher.finish();
  for (const std::string text : {"abd", "abc"}) {
    const auto piece = [&](u64) { return std::make_shared<const std::string>(text); };
    EXPECT_EQ(static_cast<bool>(store_content(directory.path(), version, piece, hash)), text == "abc");
  }
}

TEST(NameProtocol, RefusesWhatIsMalformed) {
  EXPECT_FALSE(decode_items("short"));
  EXPECT_FALSE(decode_items(std::string_view("\1\0\0\0\5\0\0\0\0\0\0\0abc", 15)));
  EXPECT_EQ(Listing::parse(std::string(24, '\0')), nullptr);
  EXPECT_EQ(Listing::parse(std::string(24, '\x7f')), nullptr);
}

TEST(NameProtocol, AStreamEndsAtTheFirstRecordOfAnotherKey) {
  for (const u8 hosts_key : {1, 2}) {
    std::array<int, 2> ends{};
    ASSERT_EQ(socketpair(AF_UNIX, SOCK_STREAM, 0, ends.data()), 0);
    NameStream server(Fd{ends[0]}, *seals_of(Token{1}, {}, true), true);
    NameStream host(Fd{ends[1]}, *seals_of(Token{hosts_key}, {}, false), false);
    ASSERT_TRUE(host.send({{NameItem::Kind::look_up, "/usr", "data"}}));
    std::vector<NameMessage> got;
    EXPECT_EQ(server.receive(&got), hosts_key == 1);
    EXPECT_EQ(got.size(), hosts_key == 1 ? 1U : 0U);
  }
}

// Earlier releases cut their messages into records at other places.
TEST(NameProtocol, MessagesMayBeCutAnywhere) {
  const std::string items = encode_items(NameMessage{{NameItem::Kind::block, "/a", "bytes"}, {NameItem::Kind::recent}});
  const std::string one = NameItem::of({}, "", static_cast<u32>(items.size())).data + items;
  const std::string text = one + std::string(sizeof(u32), '\0') + one;
  const std::vector<u8> plain(text.begin(), text.end());
  for (size_t step = 1; step <= plain.size(); ++step) {
    std::array<int, 2> ends{};
    ASSERT_EQ(socketpair(AF_UNIX, SOCK_STREAM, 0, ends.data()), 0);
    NameStream server(Fd{ends[0]}, *seals_of(Token{1}, {}, true), true);
    const Fd host(ends[1]);
    Seals seals = *seals_of(Token{1}, {}, false);
    std::vector<u8> records;
    for (size_t at = 0; at < plain.size(); at += step)
      seals.to_host.seal(std::span(plain).subspan(at, std::min(step, plain.size() - at)), &records);
    std::vector<NameMessage> got;
    for (const u8 byte : records) ASSERT_TRUE(::write(host.get(), &byte, 1) == 1 && server.receive(&got)) << step;
    ASSERT_EQ(got.size(), 3U) << step;
    EXPECT_TRUE(encode_items(got[0]) == items && got[1].empty() && encode_items(got[2]) == items) << step;
  }
}

TEST(NameProtocol, ItemsOfAboutARecordsSizeArriveWhole) {
  std::array<int, 2> ends{};
  ASSERT_EQ(socketpair(AF_UNIX, SOCK_STREAM, 0, ends.data()), 0);
  NameStream server(Fd{ends[0]}, *seals_of(Token{1}, {}, true), true);
  NameStream host(Fd{ends[1]}, *seals_of(Token{1}, {}, false), false);
  NameMessage message;
  for (const u32 size : {wire::kMaxRecord - 1, wire::kMaxRecord, 0U, wire::kMaxRecord + 8, 9 * wire::kMaxRecord + 1}) {
    message.push_back({NameItem::Kind::block, "/a"});
    for (u32 i = 0; i < size; ++i) message.back().data += static_cast<char>(i % 251);
  }
  ASSERT_TRUE(server.send(message));
  std::vector<NameMessage> got;
  for (int turn = 0; turn < 1000 && got.empty(); ++turn) ASSERT_TRUE(server.flush() && host.receive(&got));
  ASSERT_EQ(got.size(), 1U);
  EXPECT_TRUE(encode_items(got[0]) == encode_items(message));
}

TEST(FileHello, ProvesOnlyItsOwnTokenAndPid) {
  FileHello hello{.pid = 7};
  hello.mac = hello.mac_under(Token{1});
  EXPECT_TRUE(hello.proves(Token{1}));
  EXPECT_FALSE(hello.proves(Token{2}));
  EXPECT_NE(hello.session_secret(Token{1}, {1}), hello.session_secret(Token{1}, {2}));
  hello.pid = 8;
  EXPECT_FALSE(hello.proves(Token{1}));
}

TEST(Mounts, AreParsedWithEscapesAndTags) {
  const std::vector<Mount> mounts = parse_mountinfo("36 35 98:1 / /a\\040b rw master:1 - ext4 /dev/x rw,cpu\nshort\n");
  ASSERT_EQ(mounts.size(), 1U);
  EXPECT_EQ(mounts[0].point, "/a b");
  EXPECT_EQ(mounts[0].type, "ext4");
  EXPECT_EQ(mounts[0].device, makedev(98, 1));
  EXPECT_TRUE(mounts[0].has_option("cpu"));
  EXPECT_EQ(cgroup_path("3:cpu,cpuacct:/a\n0::/b\n", "cpuacct"), "/a");
  EXPECT_EQ(cgroup_path("3:cpu,cpuacct:/a\n0::/b\n", ""), "/b");
}

NameMessage request_with(u64 id, NameRequest::Purpose purpose) {
  return {NameItem::of(NameItem::Kind::request, "", NameRequest{.id = id, .purpose = purpose})};
}

std::vector<u64> ids_from(RequestQueue& queue, std::optional<NameMessage> (RequestQueue::*pop)()) {
  std::vector<u64> ids;
  while (const auto request = (queue.*pop)()) ids.push_back(request->front().as<u64>().value_or(0));
  return ids;
}

TEST(RequestQueue, AnExpeditedPrefetchTakesOnlyEarlierNamesAlong) {
  using Purpose = NameRequest::Purpose;
  RequestQueue queue;
  for (const u64 id : {1, 2, 3}) queue.push(request_with(id, Purpose::prefetch_names));
  for (const u64 id : {4, 5, 6}) queue.push(request_with(id, Purpose::prefetch_bytes));
  for (const u64 awaited : {5, 2, 9}) {
    NameMessage request = request_with(10 + awaited, Purpose::other);
    request.push_back(NameItem::of(NameItem::Kind::expedite, "", awaited));
    queue.push(request);
  }
  EXPECT_EQ(ids_from(queue, &RequestQueue::pop_urgent), (std::vector<u64>{5, 15, 1, 2, 12, 19}));
  EXPECT_EQ(ids_from(queue, &RequestQueue::pop_prefetch), (std::vector<u64>{3, 4, 6}));
  EXPECT_TRUE(queue.empty());
}

TEST(RequestQueue, AMissOvertakesAPrefetchWhichKeepsItsOrder) {
  using Purpose = NameRequest::Purpose;
  RequestQueue queue;
  for (const u64 id : {1, 2, 3}) queue.push(request_with(id, Purpose::prefetch_names));
  for (const u64 id : {4, 5}) queue.push(request_with(id, Purpose::prefetch_bytes));
  queue.push(request_with(6, Purpose::other));
  queue.push(request_with(7, Purpose{99}));
  queue.push({});
  EXPECT_EQ(ids_from(queue, &RequestQueue::pop_urgent), (std::vector<u64>{6, 7}));
  EXPECT_EQ(ids_from(queue, &RequestQueue::pop_prefetch), (std::vector<u64>{1, 4, 2, 5, 3}));
  EXPECT_TRUE(queue.has_room());
  queue.push({{NameItem::Kind::confirm, "", std::string(4 << 20, 'x')}});
  EXPECT_FALSE(queue.has_room());
}

}  // namespace
}  // namespace omig::host
