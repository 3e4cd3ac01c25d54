// SPDX-License-Identifier: Apache-2.0
// Gives a test the verdict of the Python unittest class that it has run.
#pragma once

#include <gtest/gtest.h>

#include <string>

#include "tests/system/compare.h"

namespace omig::test {

// A class counts as skipped if any of its tests was. It should have run with -v, so that the message says which.
inline void report_python_class(const Outcome& outcome, const Lab& lab) {
  ASSERT_TRUE(outcome.succeeded()) << outcome.describe() << outcome.out << outcome.err << lab.logs();
  if (outcome.err.contains("\nOK (skipped=")) GTEST_SKIP() << outcome.err;
  EXPECT_EQ(outcome.err.find("\nRan 0 tests"), std::string::npos) << "the class has no tests";
}

}  // namespace omig::test
