// SPDX-License-Identifier: Apache-2.0
// The system tests: one lab per run, brought up by the first test that needs it.
#include <gtest/gtest.h>
#include <sys/resource.h>

#include <algorithm>

#include "tests/system/lab.h"

namespace {

// As where people work, whatever this machine has: the engine's own descriptors lie above it.
void have_the_usual_limit_of_descriptors() {
  rlimit limit{};
  getrlimit(RLIMIT_NOFILE, &limit);
  limit.rlim_cur = std::min<rlim_t>(limit.rlim_cur, 1024);
  setrlimit(RLIMIT_NOFILE, &limit);
}

class TakingTurns : public testing::EmptyTestEventListener {
  void OnTestStart(const testing::TestInfo&) override { omig::test::enter_machine(); }
  void OnTestEnd(const testing::TestInfo&) override { omig::test::leave_machine(); }
};

}  // namespace

int main(int argc, char** argv) {
  testing::InitGoogleTest(&argc, argv);
  have_the_usual_limit_of_descriptors();
  testing::UnitTest::GetInstance()->listeners().Append(new TakingTurns);
  int result = RUN_ALL_TESTS();
  omig::test::drop_shared_lab();
  return result;
}
