// SPDX-License-Identifier: Apache-2.0
// Makes text from users or other nodes safe for one line of a terminal, a log or a metric.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "lib/base/utf8.h"

namespace omig {

// These are the characters that command a terminal, end a line, or change the order in which text is shown.
constexpr bool is_control(char32_t code) {
  return code < 0x20 || (code >= 0x7f && code < 0xa0) || code == 0x61c || code == 0x200e || code == 0x200f ||
         (code >= 0x2028 && code <= 0x202e) || (code >= 0x2066 && code <= 0x2069);
}

// Replaces each byte of a control character, and each malformed byte, with '?'. Cuts the text at a character within
// `max_bytes`.
inline std::string printable(std::string_view text, size_t max_bytes = std::string::npos) {
  std::string result;
  while (!text.empty()) {
    const auto [code, bytes] = first_character(text);
    const std::string_view character = bytes == 0 || is_control(code) ? "?" : text.substr(0, bytes);
    if (character.size() > max_bytes - result.size()) break;
    result += character;
    text.remove_prefix(character.size());
  }
  return result;
}

// This is for output in which each byte must take one column.
inline std::string printable_ascii(std::string_view text, size_t max_bytes = std::string::npos) {
  std::string result = printable(text, max_bytes);
  for (char& byte : result)
    if (static_cast<unsigned char>(byte) >= 0x80) byte = '?';
  return result;
}

}  // namespace omig
