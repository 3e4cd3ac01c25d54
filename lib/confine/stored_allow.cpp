// SPDX-License-Identifier: Apache-2.0
#include "lib/confine/stored_allow.h"

#include "lib/base/typed_text.h"

namespace omig::confine {
namespace {

constexpr std::string_view kSyntaxMarker = "# omig: syntax 2\n";

std::string quote_if_spaced(std::string_view word) {
  if (first_word(word).size() == word.size()) return std::string(word);
  const bool may_be_missing = word.starts_with('-');
  std::string result = may_be_missing ? "-\"" : "\"";
  for (const char byte : word.substr(may_be_missing ? 1 : 0)) {
    if (byte == '"' || byte == '\\') result += '\\';
    result += byte;
  }
  return result + '"';
}

// Writes a line of the first release so that it means the same today.
std::string translate_line(std::string_view line) {
  const size_t comment = std::min(line.find('#'), line.size());
  std::string result;
  for (size_t at = 0; at < comment;) {
    const size_t end = std::min(line.find_first_of(kAsciiSpaces, at), comment);
    result += quote_if_spaced(line.substr(at, end - at));
    if (end < line.size()) result += end == comment ? ' ' : line[end];
    at = end + 1;
  }
  result += line.substr(comment);
  for (size_t at = 0; at < result.size(); ++at)
    if (result[at] == '\0' || (result[at] == '\r' && at + 1 < result.size())) result[at] = ' ';
  return result;
}

}  // namespace

std::string to_stored(std::string_view text) {
  return std::string(from_stored(text) == text ? "" : kSyntaxMarker).append(text);
}

std::string from_stored(std::string_view stored) {
  if (stored.starts_with(kSyntaxMarker)) return std::string(stored.substr(kSyntaxMarker.size()));
  std::string text;
  for (const std::string_view line : split_lines(stored)) text += translate_line(line) + '\n';
  if (!text.empty() && !stored.ends_with('\n')) text.pop_back();
  return text;
}

}  // namespace omig::confine
