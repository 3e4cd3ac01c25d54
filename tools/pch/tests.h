// SPDX-License-Identifier: Apache-2.0
// The library headers that most tests read, for precompiling. No source file includes this.
#include <gtest/gtest.h>

#include "tools/pch/common.h"
