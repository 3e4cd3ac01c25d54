// SPDX-License-Identifier: Apache-2.0
// Runs the classes of ordinary/test_ordinary.py.
#include <gtest/gtest.h>

#include "tests/system/python_class.h"

namespace omig::test {

namespace {

class Ordinary : public testing::TestWithParam<const char*> {};

TEST_P(Ordinary, WorksAsNatively) {
  const Lab& lab = shared_lab();
  const std::string script = OMIG_SOURCE_DIR "/tests/system/ordinary/test_ordinary.py";
  const Outcome outcome = run({.words = lab.on_node(1, {"python3", "-B", script, "-v", GetParam()}),
                               .environment = {{"OMCTL", build_path("tools/omctl")}},
                               .directory = fresh_directory("ordinary")},
                              milliseconds(300'000));
  report_python_class(outcome, lab);
}

INSTANTIATE_TEST_SUITE_P(All, Ordinary,
                         testing::Values("Loader", "Rings", "Wrappers", "Instrumented", "Limits", "SeenFromHome"),
                         [](const auto& each) { return std::string(each.param); });

}  // namespace

}  // namespace omig::test
