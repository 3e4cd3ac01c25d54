// SPDX-License-Identifier: Apache-2.0
// The directory of lent pages, against a model that knows each page on its own.
#include <gtest/gtest.h>

#include <random>
#include <set>

#include "homed/lending/directory.h"

namespace omig::lending {
namespace {

using Positions = Directory::Positions;

struct Page {
  std::set<pid_t> readers;
  pid_t writer = 0;
  bool is_at_home = false;

  std::set<pid_t> in_the_way(pid_t pid, Mode mode) const {
    std::set<pid_t> holders = mode != Mode::read ? readers : writer != 0 ? std::set{writer} : std::set<pid_t>();
    if (mode != Mode::at_home) holders.erase(pid);
    return holders;
  }

  void grant(pid_t pid, Mode mode) {
    if (mode != Mode::read) readers.clear();
    if (mode != Mode::at_home) readers.insert(pid);
    writer = mode == Mode::write || (mode == Mode::read && writer == pid) ? pid : 0;
    is_at_home = is_at_home || mode == Mode::at_home;
  }
};

TEST(LendingDirectory, AgreesWithAModelOfSinglePages) {
  constexpr u64 kPages = 96;
  const int seed = testing::UnitTest::GetInstance()->random_seed();
  SCOPED_TRACE("--gtest_random_seed=" + std::to_string(seed));
  std::mt19937 random(static_cast<u32>(seed));
  Directory directory;
  std::vector<Page> pages(kPages);
  for (int step = 0; step < 3'000; ++step) {
    const auto pid = static_cast<pid_t>(1 + random() % 4);
    const Mode mode = random() % 200 == 0 ? Mode::at_home : random() % 2 == 0 ? Mode::read : Mode::write;
    const u64 at = random() % kPages;
    ASSERT_EQ(directory.at_home(at).has_value(), pages[at].is_at_home);
    if (pages[at].is_at_home) continue;
    const Positions wanted(at - random() % std::min<u64>(at + 1, 8), std::min(kPages, at + 1 + random() % 8));
    const bool only_free = pages[at].in_the_way(pid, mode).empty();
    const auto can_have = [&](u64 page) {
      return contains(wanted, page) && !pages[page].is_at_home &&
             (!only_free || pages[page].in_the_way(pid, mode).empty());
    };
    u64 first = at;
    u64 end = at;
    while (first > 0 && can_have(first - 1)) --first;
    while (can_have(end)) ++end;
    if (mode != Mode::at_home) {
      ASSERT_EQ(directory.around(pid, mode, at, wanted, only_free), Positions(first, end));
    }
    std::set<pid_t> holders;
    for (u64 page = first; page < end; ++page) {
      holders.merge(pages[page].in_the_way(pid, mode));
      pages[page].grant(pid, mode);
    }
    ASSERT_EQ(directory.in_the_way(pid, mode, {first, end}), std::vector(holders.begin(), holders.end()));
    directory.grant(pid, mode, {first, end});
  }
}

TEST(LendingMessages, MalformedOnesGrantNothing) {
  EXPECT_EQ(Grant::from_json(nlohmann::json::parse(R"({"kind": "lent", "extent": 7})")).kind, Grant::Kind::later);
  const auto views = [](const char* text) { return extents_field(nlohmann::json::parse(text), "views").size(); };
  EXPECT_EQ(views(R"({"views": [{"start": 4096, "end": 8192}]})"), 1U);
  EXPECT_EQ(views(R"({"views": [{"start": 4096, "end": 8192}, {"start": 8192, "end": 8193}]})"), 0U);
  EXPECT_EQ(views(R"({"views": [{"start": 8192, "end": 4096}, 3]})"), 0U);
}

}  // namespace
}  // namespace omig::lending
