// SPDX-License-Identifier: Apache-2.0
// Runs the classes of cache/test_cache.py in a lab whose links are slow enough for a stale answer to show.
#include <gtest/gtest.h>

#include "tests/system/compare.h"

namespace omig::test {

namespace {

class Cache : public testing::TestWithParam<const char*> {};

TEST_P(Cache, CannotBeNoticed) {
  Lab lab(3, {"--delay", "0.5"});
  const std::string script = OMIG_SOURCE_DIR "/tests/system/cache/test_cache.py";
  const Outcome outcome =
      run({.words = lab.on_node(1, {"python3", "-B", script, GetParam()}),
           .environment = {{"OMIG_TEST_SEED", std::to_string(run_seed())}, {"OMCTL", build_path("tools/omctl")}}},
          milliseconds(180'000));
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe() << outcome.out << outcome.err << lab.logs();
}

INSTANTIATE_TEST_SUITE_P(All, Cache, testing::Values("Names", "Reads", "DeferredOpens", "Writes", "Starts", "Random"),
                         [](const auto& each) { return std::string(each.param); });

}  // namespace

}  // namespace omig::test
