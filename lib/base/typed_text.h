// SPDX-License-Identifier: Apache-2.0
// Text as people save or paste it: in any usual encoding, with any line ends, and with spaces that are not ASCII.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>
#include <vector>

#include "lib/base/utf8.h"

namespace omig {

inline constexpr std::string_view kAsciiSpaces = " \t\n\r\v\f";

// Converts UTF-16 (`width` is 2) or UTF-32 (4) to UTF-8.
inline std::string utf8_from_wide(std::string_view bytes, size_t width, bool is_big_endian) {
  const auto unit_at = [&](size_t at) {
    if (at + width > bytes.size()) return U'\ufffd';
    char32_t unit = 0;
    for (size_t i = 0; i < width; ++i)
      unit = unit << 8U | static_cast<unsigned char>(bytes[at + (is_big_endian ? i : width - 1 - i)]);
    return unit;
  };
  std::string text;
  for (size_t at = 0; at < bytes.size(); at += width) {
    char32_t code = unit_at(at);
    const char32_t next = unit_at(at + width);
    if (is_surrogate(code) && code < 0xdc00 && is_surrogate(next) && next >= 0xdc00) {
      code = 0x10000 + ((code - 0xd800) << 10U) + (next - 0xdc00);
      at += width;
    }
    append_utf8(text, code);
  }
  return text;
}

// Returns the contents of a text file as UTF-8 with LF line ends and without a byte order mark. UTF-16 without a mark
// is recognised by its first character, which must be ASCII. A byte that is not UTF-8 is read as Latin-1.
inline std::string decode_text_file(std::string_view bytes) {
  using namespace std::string_view_literals;
  std::string converted;
  if (bytes.starts_with("\xff\xfe\0\0"sv) || bytes.starts_with("\0\0\xfe\xff"sv)) {
    bytes = converted = utf8_from_wide(bytes, 4, bytes[0] == '\0');
  } else if (bytes.starts_with("\xff\xfe") || bytes.starts_with("\xfe\xff") ||
             (bytes.size() >= 2 && (bytes[0] == '\0') != (bytes[1] == '\0'))) {
    bytes = converted = utf8_from_wide(bytes, 2, bytes[0] == '\0' || bytes[0] == '\xfe');
  }
  if (bytes.starts_with("\ufeff")) bytes.remove_prefix(3);
  std::string text;
  while (!bytes.empty()) {
    const auto [code, length] = first_character(bytes);
    const char32_t character = length == 0 ? static_cast<unsigned char>(bytes[0]) : code;
    if (!bytes.starts_with("\r\n")) append_utf8(text, character == '\r' ? U'\n' : character);
    bytes.remove_prefix(std::max<size_t>(length, 1));
  }
  return text;
}

inline std::vector<std::string_view> split_lines(std::string_view text) {
  std::vector<std::string_view> lines;
  while (!text.empty()) {
    lines.push_back(text.substr(0, text.find('\n')));
    text.remove_prefix(std::min(lines.back().size() + 1, text.size()));
  }
  return lines;
}

// U+200B, U+2060 and U+FEFF count too: they are invisible, and come along when text is copied or files are joined.
constexpr bool is_white_space(char32_t code) {
  return code == ' ' || (code >= '\t' && code <= '\r') || code == 0xa0 || (code >= 0x2000 && code <= 0x200b) ||
         code == 0x202f || code == 0x205f || code == 0x2060 || code == 0x3000 || code == 0xfeff;
}

inline std::string_view skip_spaces(std::string_view text) {
  while (is_white_space(first_character(text).code)) text.remove_prefix(first_character(text).bytes);
  return text;
}

// Returns the text up to its first white space.
inline std::string_view first_word(std::string_view text) {
  size_t end = 0;
  while (end < text.size() && !is_white_space(first_character(text.substr(end)).code)) ++end;
  return text.substr(0, end);
}

inline std::string_view trim_spaces(std::string_view text) {
  text = skip_spaces(text);
  size_t end = 0;
  for (std::string_view rest = text; !rest.empty(); rest = skip_spaces(text.substr(end)))
    end = text.size() - rest.size() + first_word(rest).size();
  return text.substr(0, end);
}

inline std::string ascii_lower(std::string_view word) {
  std::string lower(word);
  for (char& letter : lower)
    if (letter >= 'A' && letter <= 'Z') letter = static_cast<char>(letter - 'A' + 'a');
  return lower;
}

}  // namespace omig
