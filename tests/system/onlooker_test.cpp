// SPDX-License-Identifier: Apache-2.0
// A user's programs whose memory never answers (subjects/silent_files.cpp) do not stop root's homed.
#include <fmt/format.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <unistd.h>

#include "tests/system/membership.h"

namespace omig::test {

namespace {

constexpr milliseconds kSoon{10'000};  // of a command of omctl's; what does not answer would take for ever

TEST(Onlooker, WhoseMemoryNeverAnswersDoesNotStopHomed) {
  const fs::path silent_files = build_path("tests/system/subject_silent_files");
  if (!fs::exists(silent_files)) GTEST_SKIP() << "subject_silent_files is not built (no libfuse3)";
  if (access("/dev/fuse", R_OK | W_OK) != 0) GTEST_SKIP() << "/dev/fuse cannot be opened here";
  if (geteuid() != 0) GTEST_SKIP() << "not root: homed would not look at another user's processes";

  const Alone alone;  // every homed of root's looks at them
  Lab lab(2);
  Away program(lab, 1, 2);
  const fs::path place = fresh_directory("silent");
  fs::permissions(place, fs::perms::owner_all | fs::perms::group_exec | fs::perms::others_exec);
  fs::create_directory(place / "files");
  const fs::path output = fresh_directory("silent-output");
  constexpr size_t kSilent = 5;  // more than homed puts up with
  Child silent({.words = {silent_files, place / "files", std::to_string(kSilent)}}, output);

  const auto complaints = [&] { return times_in(read_file(lab.state_dir(1) / "homed.log"), "cannot be inspected"); };
  ASSERT_TRUE(wait_until([&] { return complaints() > 0 || silent.ended(); }, milliseconds(60'000))) << lab.logs();
  ASSERT_FALSE(silent.ended()) << silent.outcome().describe() << silent.outcome().err;
  // Meanwhile it meets the others of them, and then looks at none of nobody's any more.
  for (int i = 0; i < 3; ++i) {
    for (const char* question : {"nodes", "ps"}) {
      const Outcome answer = lab.omctl(1, {question}, kSoon);
      EXPECT_TRUE(answer.succeeded()) << question << ": " << answer.describe() << answer.err << lab.logs();
    }
    program.goes_to("home");
    program.goes_to("2");
  }
  EXPECT_TRUE(wait_until([&] { return complaints() >= 3; })) << lab.logs();
  EXPECT_EQ(times_in(read_file(lab.state_dir(1) / "homed.log"), "any other of uid 65534 for 60 s"), 1u) << lab.logs();
  // Who still looked at them would have more to say within 3 s.
  const size_t said = complaints();
  poll(nullptr, 0, 5'000);
  EXPECT_TRUE(lab.omctl(1, {"nodes"}, kSoon).succeeded());
  EXPECT_EQ(complaints(), said) << lab.logs();
  program.ends_well();
}

}  // namespace

}  // namespace omig::test
