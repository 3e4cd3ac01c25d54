// SPDX-License-Identifier: Apache-2.0
// Lines of files that people write: words between blanks, and comments from # on.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "lib/base/printable.h"
#include "lib/base/typed_text.h"

namespace omig {

inline std::vector<std::string_view> words_of(std::string_view line) {
  line = line.substr(0, line.find('#'));
  std::vector<std::string_view> words;
  for (line = skip_spaces(line); !line.empty(); line = skip_spaces(line.substr(words.back().size())))
    words.push_back(first_word(line));
  return words;
}

// Such a word in a message: no control characters, not too long.
inline std::string quoted(std::string_view word) { return printable(word, 60) + (word.size() > 60 ? "..." : ""); }

}  // namespace omig
