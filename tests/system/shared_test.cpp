// SPDX-License-Identifier: Apache-2.0
// Runs the classes of the Python tests in shared/.
#include <gtest/gtest.h>

#include "tests/system/python_class.h"

namespace omig::test {

namespace {

class SharedMemory : public testing::TestWithParam<const char*> {};

class LentMemory : public SharedMemory {};

class ReplicatedMemory : public SharedMemory {};
class CopiedFiles : public SharedMemory {};

void run_class(const Lab& lab, const std::string& file, const char* name) {
  const std::string script = OMIG_SOURCE_DIR "/tests/system/shared/" + file;
  const Outcome outcome = run({.words = lab.on_node(1, {"python3", "-B", script, "-v", name}),
                               .environment = {{"OMCTL", build_path("tools/omctl")},
                                               {"PYTHONPATH", OMIG_SOURCE_DIR},
                                               {"OMIG_TEST_SEED", std::to_string(run_seed())}},
                               .directory = fresh_directory("shared")},
                              milliseconds(300'000));
  report_python_class(outcome, lab);
}

TEST_P(SharedMemory, WorksAsNatively) { run_class(shared_lab(), "test_shared.py", GetParam()); }
TEST_P(LentMemory, WorksAsNatively) { run_class(shared_lab(), "test_lending.py", GetParam()); }
TEST_P(ReplicatedMemory, WorksAsNatively) { run_class(shared_lab(), "test_replicas.py", GetParam()); }
TEST_P(CopiedFiles, WorksAsNatively) { run_class(shared_lab(), "test_copies.py", GetParam()); }
TEST(PrefetchedLoads, WorkAsNatively) { run_class(shared_lab(), "test_loads.py", "PrefetchedLoads"); }
TEST(RemoteSemaphores, WorkAsNatively) { run_class(shared_lab(), "test_semaphores.py", "Semaphores"); }
TEST(RemoteSemaphores, AreMadeAway) { run_class(shared_lab(), "test_semaphores.py", "NewSemaphores"); }
TEST(LentMemoryWithoutHomed, IsTakenBack) { run_class(Lab(3), "test_lending.py", "Restart"); }

INSTANTIATE_TEST_SUITE_P(All, LentMemory, testing::Values("Pages", "Ends", "Refusals", "LentStress"),
                         [](const auto& each) { return std::string(each.param); });
INSTANTIATE_TEST_SUITE_P(All, ReplicatedMemory,
                         testing::Values("Strangers", "Changes", "RetainedPages", "NewMappings", "Pools",
                                         "ReplicaStress", "GuardedDigests", "Segments"),
                         [](const auto& each) { return std::string(each.param); });
INSTANTIATE_TEST_SUITE_P(All, CopiedFiles, testing::Values("NewCopies", "WatchedReplicas", "PagedCopies", "EqualFiles"),
                         [](const auto& each) { return std::string(each.param); });
// The quick tier leaves this out.
INSTANTIATE_TEST_SUITE_P(Slow, CopiedFiles, testing::Values("SettledCopies"),
                         [](const auto& each) { return std::string(each.param); });
INSTANTIATE_TEST_SUITE_P(All, SharedMemory,
                         testing::Values("Instructions", "Mappings", "Copies", "Locks", "Libraries", "Stress",
                                         "Databases"),
                         [](const auto& each) { return std::string(each.param); });

}  // namespace

}  // namespace omig::test
