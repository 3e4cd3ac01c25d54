// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <cstdlib>
#include <iostream>
#include <random>
#include <string>

namespace omig::test {

// It prints its seed, so that OMIG_TEST_SEED can repeat a failure.
inline std::mt19937_64 seeded_random() {
  const char* const given = std::getenv("OMIG_TEST_SEED");
  const auto seed = given != nullptr ? std::stoull(given) : 1;
  std::cout << "seed " << seed << '\n';
  return std::mt19937_64(seed);
}

}  // namespace omig::test
