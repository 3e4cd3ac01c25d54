// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "homed/process/processes.h"

namespace omig {
namespace {

class Stays : public testing::Test {
 protected:
  Process& child(i64 started_ms = 0) {
    Process& p = all[static_cast<pid_t>(all.size()) + 1];
    p.parent_pid = 1;
    p.sampled_ms = started_ms;
    return p;
  }
  bool stays(const Process& p) const { return stay_of(all, p).until_ms != 0; }

  std::map<pid_t, Process> all{{1, {}}};
};

TEST_F(Stays, GoodVisitsOfSiblingsPayForAFewBadOnes) {
  note_good_visit(all, child(), 700);
  for (int bad = 1; bad <= 3; ++bad) {
    Process& returned = child();
    note_lagging_visit(all, returned, 10, 1'000);
    EXPECT_TRUE(stays(returned));
    EXPECT_EQ(stays(child()), bad == 3);
  }
}

TEST_F(Stays, ABurstAfterALongComputationKeepsNoSiblingAndNeverLengthens) {
  Process& p = child();
  for (const i64 now_ms : {100'000, 200'000, 300'000}) {
    note_lagging_visit(all, p, 60'000, now_ms);
    EXPECT_EQ(stay_of(all, p).until_ms, now_ms + 10'000);
  }
  EXPECT_FALSE(stays(child()));
}

TEST_F(Stays, TheyEndWithTheBurstButNotWithALaterSiblingsStart) {
  note_lagging_visit(all, child(), 10, 1'000);
  for (const i64 started_ms : {0, 1'500}) {
    Process& p = child(started_ms);
    p.phases.sample({.calls = {.waits = 50'000}, .cpu_s = 0.1}, 2'000);
    EXPECT_TRUE(stays(p));
    p.phases.sample({.cpu_s = 0.2}, 3'000);
    EXPECT_EQ(stays(p), started_ms != 0);
  }
}

}  // namespace
}  // namespace omig
