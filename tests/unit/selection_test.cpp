// SPDX-License-Identifier: Apache-2.0
// The rules that choose the system tests of the quick tier.
#include "tests/system/selection.h"

#include <gtest/gtest.h>

#include <sstream>

namespace omig::test {

namespace {

using TestNames = std::set<std::string>;

Expected<TestNames> selected(const std::string& text, unsigned long seed = 1) {
  std::istringstream rules(text);
  return select_tests(rules, {"A.x", "A.y", "P/a_b_native", "P/a_b_away", "P/a_b_moved", "P/c_native", "P/c_away"},
                      seed);
}

std::set<TestNames> selected_by_many_seeds(const std::string& text) {
  std::set<TestNames> choices;
  for (unsigned long seed = 0; seed < 50; ++seed) {
    choices.insert(selected(text, seed).value());
    EXPECT_EQ(selected(text, seed).value(), selected(text, seed).value());
  }
  return choices;
}

TEST(Selection, AllTakesEveryMatchAndIgnoresComments) {
  EXPECT_EQ(selected("# all P/*\n\nall A.*  # Why.\n").value(), (TestNames{"A.x", "A.y"}));
}

TEST(Selection, OneTakesTheMatchThatTheSeedChooses) {
  EXPECT_EQ(selected_by_many_seeds("one A.*"), (std::set<TestNames>{TestNames{"A.x"}, TestNames{"A.y"}}));
}

TEST(Selection, EachTakesOneFlavourOfEveryProgram) {
  EXPECT_EQ(selected_by_many_seeds("never *_native\neach P/*"),
            (std::set<TestNames>{TestNames{"P/a_b_away", "P/c_away"}, TestNames{"P/a_b_moved", "P/c_away"}}));
}

TEST(Selection, RefusesRulesThatAreMalformedOrMatchNothing) {
  for (const char* rule : {"A.x", "some A.x", "all", "all A.x A.y", "all B.*", "never B.*"}) {
    const auto result = selected(rule);
    ASSERT_FALSE(result.has_value()) << rule;
    EXPECT_TRUE(result.error().message.ends_with(rule));
  }
}

}  // namespace

}  // namespace omig::test
