// SPDX-License-Identifier: Apache-2.0
#include "tests/system/selection.h"

#include <fnmatch.h>

#include <map>
#include <random>
#include <sstream>

namespace omig::test {

namespace {

// Tests in one group are alternatives, of which one is chosen.
std::string group_of(const std::string& test, const std::string& verb) {
  if (verb == "one") return "";
  return verb == "each" ? test.substr(0, test.rfind('_')) : test;
}

}  // namespace

Expected<std::set<std::string>> select_tests(std::istream& rules, std::vector<std::string> tests, unsigned long seed) {
  std::set<std::string> chosen;
  std::mt19937_64 random(seed);
  for (std::string line; std::getline(rules, line);) {
    std::istringstream words(line.substr(0, line.find('#')));
    std::string verb, pattern, surplus;
    if (!(words >> verb)) continue;
    const bool known = verb == "all" || verb == "one" || verb == "each" || verb == "never";
    if (!known || !(words >> pattern) || words >> surplus)
      return failure("expected all, one, each or never, and one pattern: " + line);

    const auto matches = [&](const std::string& test) { return fnmatch(pattern.c_str(), test.c_str(), 0) == 0; };
    std::map<std::string, std::vector<std::string>> groups;
    for (const std::string& test : tests)
      if (matches(test)) groups[group_of(test, verb)].push_back(test);
    if (groups.empty()) return failure("no test matches the rule: " + line);

    if (verb == "never") {
      std::erase_if(tests, matches);
    } else {
      for (const auto& [group, members] : groups) chosen.insert(members[random() % members.size()]);
    }
  }
  return chosen;
}

}  // namespace omig::test
