// SPDX-License-Identifier: Apache-2.0
// Makes text from users or other nodes safe for one line of a terminal, a log or a metric.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace omig {

// Returns the length of the UTF-8 character at the start of `text`, or 0 if it is malformed or a control character.
inline size_t printable_length(std::string_view text) {
  const auto byte = [&](size_t at) { return at < text.size() ? static_cast<unsigned char>(text[at]) : 0U; };
  const unsigned first = byte(0);
  if (first < 0x80) return first >= 0x20 && first != 0x7f ? 1 : 0;
  const size_t length = first >= 0xf8 || first < 0xc0 ? 0 : first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : 2;
  unsigned code = first & (0x7fU >> length);
  for (size_t at = 1; at < length; ++at) {
    if ((byte(at) & 0xc0U) != 0x80) return 0;
    code = code << 6U | (byte(at) & 0x3fU);
  }
  const unsigned least = length == 4 ? 0x10000 : length == 3 ? 0x800 : 0xa0;
  return code >= least && code <= 0x10ffff && (code < 0xd800 || code > 0xdfff) ? length : 0;
}

// Replaces control characters and malformed bytes with '?', and cuts the text at a character within `max_bytes`.
inline std::string printable(std::string_view text, size_t max_bytes = std::string::npos) {
  std::string result;
  while (!text.empty()) {
    const size_t length = printable_length(text);
    const std::string_view character = length == 0 ? "?" : text.substr(0, length);
    if (character.size() > max_bytes - result.size()) break;
    result += character;
    text.remove_prefix(character.size());
  }
  return result;
}

}  // namespace omig
