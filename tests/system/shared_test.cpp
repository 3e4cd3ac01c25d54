// SPDX-License-Identifier: Apache-2.0
// Runs the classes of shared/test_shared.py.
#include <gtest/gtest.h>

#include "tests/system/compare.h"

namespace omig::test {

namespace {

class SharedMemory : public testing::TestWithParam<const char*> {};

TEST_P(SharedMemory, WorksAsNatively) {
  const Lab& lab = shared_lab();
  const std::string script = OMIG_SOURCE_DIR "/tests/system/shared/test_shared.py";
  const Outcome outcome = run({.words = lab.on_node(1, {"python3", "-B", script, GetParam()}),
                               .environment = {{"OMCTL", build_path("tools/omctl")},
                                               {"PYTHONPATH", OMIG_SOURCE_DIR},
                                               {"OMIG_TEST_SEED", std::to_string(run_seed())}},
                               .directory = fresh_directory("shared")},
                              milliseconds(300'000));
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe() << outcome.out << outcome.err << lab.logs();
}

INSTANTIATE_TEST_SUITE_P(All, SharedMemory,
                         testing::Values("Instructions", "Mappings", "Copies", "Locks", "Libraries", "Stress",
                                         "Databases"),
                         [](const auto& each) { return std::string(each.param); });

}  // namespace

}  // namespace omig::test
