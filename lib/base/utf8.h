// SPDX-License-Identifier: Apache-2.0
// Reads and writes single UTF-8 characters.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace omig {

struct Utf8Character {
  char32_t code = 0;
  size_t bytes = 0;  // Zero means that the text is empty or malformed.
};

constexpr bool is_surrogate(char32_t code) { return code >= 0xd800 && code <= 0xdfff; }

inline Utf8Character first_character(std::string_view text) {
  if (text.empty()) return {};
  const auto byte = [&](size_t at) { return at < text.size() ? static_cast<unsigned char>(text[at]) : 0U; };
  const unsigned first = byte(0);
  if (first < 0x80) return {first, 1};
  if (first < 0xc0 || first >= 0xf8) return {};
  const size_t length = first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : 2;
  char32_t code = first & (0x7fU >> length);
  for (size_t at = 1; at < length; ++at) {
    if ((byte(at) & 0xc0U) != 0x80) return {};
    code = code << 6U | (byte(at) & 0x3fU);
  }
  const char32_t least = length == 4 ? 0x10000 : length == 3 ? 0x800 : 0x80;
  if (code < least || code > 0x10ffff || is_surrogate(code)) return {};
  return {code, length};
}

inline bool is_utf8(std::string_view text) {
  while (const size_t bytes = first_character(text).bytes) text.remove_prefix(bytes);
  return text.empty();
}

// A number that is not a character becomes U+FFFD.
inline void append_utf8(std::string& text, char32_t code) {
  if (code > 0x10ffff || is_surrogate(code)) code = 0xfffd;
  const unsigned more = code < 0x80 ? 0 : code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;
  text += static_cast<char>(more == 0 ? code : (0xff80U >> more) | code >> (6 * more));
  for (unsigned left = more; left-- > 0;) text += static_cast<char>(0x80U | (code >> (6 * left) & 0x3fU));
}

}  // namespace omig
