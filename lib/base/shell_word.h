// SPDX-License-Identifier: Apache-2.0
// Quoting for scripts, and for commands that a message asks its reader to paste into a shell.
#pragma once

#include <string>
#include <string_view>

namespace omig {

// Returns `text` as one word of a POSIX shell. It has quotes only if it needs them.
inline std::string shell_word(std::string_view text) {
  constexpr std::string_view kPlain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+.,/:@";
  if (!text.empty() && text.find_first_not_of(kPlain) == std::string_view::npos) return std::string(text);
  std::string word = "'";
  for (const char c : text) word += c == '\'' ? std::string("'\\''") : std::string(1, c);
  return word + "'";
}

}  // namespace omig
