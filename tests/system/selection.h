// SPDX-License-Identifier: Apache-2.0
// Chooses the system tests of a tier from a list of rules. quick.txt describes the rules.
#pragma once

#include <istream>
#include <set>
#include <string>
#include <vector>

#include "lib/base/error.h"

namespace omig::test {

// Returns the chosen ones of `tests`, which are full GoogleTest names. The same seed gives the same choice, so shards
// agree. A rule that is malformed or matches nothing is an error; otherwise a renamed test would drop out unnoticed.
Expected<std::set<std::string>> select_tests(std::istream& rules, std::vector<std::string> tests, unsigned long seed);

}  // namespace omig::test
