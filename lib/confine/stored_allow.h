// SPDX-License-Identifier: Apache-2.0
// How homed stores a deputy.allow. In release 540c51f, # began a comment anywhere, CR was a space, and only ASCII
// spaces separated words. What that release has stored keeps its meaning, so a newer text that would be read
// differently by those rules is stored behind a marker line.
#pragma once

#include <string>
#include <string_view>

namespace omig::confine {

std::string to_stored(std::string_view text);
// Returns a text for parse_allow().
std::string from_stored(std::string_view stored);

}  // namespace omig::confine
