// SPDX-License-Identifier: Apache-2.0
// The system tests: one lab per run, brought up by the first test that needs it.
#include <gtest/gtest.h>
#include <sys/resource.h>

#include <algorithm>
#include <fstream>
#include <iostream>

#include "tests/system/compare.h"
#include "tests/system/lab.h"
#include "tests/system/selection.h"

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

std::vector<std::string> names_of_all_tests() {
  std::vector<std::string> names;
  const testing::UnitTest& all = *testing::UnitTest::GetInstance();
  for (int i = 0; i < all.total_test_suite_count(); ++i) {
    const testing::TestSuite& suite = *all.GetTestSuite(i);
    for (int j = 0; j < suite.total_test_count(); ++j)
      names.push_back(std::string(suite.name()) + "." + suite.GetTestInfo(j)->name());
  }
  return names;
}

// OMIG_TEST_LIST names a file of rules such as quick.txt. An explicit --gtest_filter takes precedence over it.
omig::Expected<> run_only_listed_tests() {
  const char* path = getenv("OMIG_TEST_LIST");
  if (path == nullptr || GTEST_FLAG_GET(filter) != "*") return {};
  std::ifstream rules(path);
  if (!rules) return omig::failure(std::string("cannot read ") + path);
  const auto chosen = omig::test::select_tests(rules, names_of_all_tests(), omig::test::run_seed());
  if (!chosen) return omig::failure(path + (": " + chosen.error().message));
  std::string filter;
  for (const std::string& name : *chosen) filter += name + ":";
  GTEST_FLAG_SET(filter, filter);
  return {};
}

}  // namespace

int main(int argc, char** argv) {
  testing::InitGoogleTest(&argc, argv);
  if (const auto listed = run_only_listed_tests(); !listed) {
    std::cerr << "system_tests: " << listed.error().message << "\n";
    return 2;
  }
  have_the_usual_limit_of_descriptors();
  testing::UnitTest::GetInstance()->listeners().Append(new TakingTurns);
  int result = RUN_ALL_TESTS();
  omig::test::drop_shared_lab();
  return result;
}
