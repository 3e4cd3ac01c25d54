// SPDX-License-Identifier: Apache-2.0
#include "lib/confine/allow.h"

#include <fmt/format.h>
#include <sys/stat.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>

#include "lib/base/words.h"

namespace omig::confine {

namespace {

struct Quotes {
  std::string_view open, close;
};
// Word processors replace the first two pairs with the others.
constexpr std::array kQuotes{Quotes{"\"", "\""}, Quotes{"'", "'"}, Quotes{"\u201c", "\u201d"},
                             Quotes{"\u2018", "\u2019"}};

const Quotes* opening_quotes(std::string_view text) {
  const auto* found = std::ranges::find_if(kQuotes, [&](const Quotes& each) { return text.starts_with(each.open); });
  return found == kQuotes.end() ? nullptr : found;
}

bool is_at_end(std::string_view rest) { return rest.empty() || rest.starts_with('#'); }

// A space that is not ASCII may be part of a file's name. It ends a path only where the name cannot go on.
std::string_view unquoted_path(std::string_view text) {
  const std::string_view word = text.substr(0, text.find_first_of(kAsciiSpaces));
  for (size_t end = first_word(word).size(); end < word.size();) {
    const std::string_view rest = skip_spaces(word.substr(end));
    const std::string_view next = rest.substr(rest.starts_with('-') ? 1 : 0);
    if (is_at_end(rest) || next.starts_with('/') || next.starts_with('~') || opening_quotes(next) != nullptr)
      return word.substr(0, end);
    end = word.size() - rest.size() + first_word(rest).size();
  }
  return word;
}

// Takes a path from `rest`, which begins with the opening quote. Returns what is wrong, or an empty string.
std::string take_quoted(std::string_view& rest, const Quotes& quotes, std::string& path) {
  for (rest.remove_prefix(quotes.open.size()); !rest.starts_with(quotes.close); rest.remove_prefix(1)) {
    if (rest.empty()) return fmt::format("the quote before {} is not closed", quoted(path));
    if (quotes.open == "\"" && (rest.starts_with("\\\"") || rest.starts_with("\\\\"))) rest.remove_prefix(1);
    path += rest.front();
  }
  rest.remove_prefix(quotes.close.size());
  if (first_word(rest).empty()) return "";
  return fmt::format("{} follows the closing quote of {}; separate paths with spaces", quoted(first_word(rest)),
                     quoted(path));
}

std::string take_path(std::string_view& rest, AllowedPath& taken) {
  taken.may_be_missing = rest.starts_with('-');
  if (taken.may_be_missing) rest.remove_prefix(1);
  if (const Quotes* quotes = opening_quotes(rest)) {
    taken.is_quoted = true;
    if (std::string wrong = take_quoted(rest, *quotes, taken.path); !wrong.empty()) return wrong;
  } else {
    taken.path = unquoted_path(rest);
    rest.remove_prefix(taken.path.size());
  }
  const std::string& path = taken.path;
  if (path.empty()) return "a path is empty; write - directly before a path that may be missing";
  if ((path.starts_with('/') || path == "~" || path.starts_with("~/")) && path.find('\0') == std::string::npos)
    return "";
  return fmt::format("{} is not a path that begins with / or ~/; put a path with spaces in quotes", quoted(path));
}

std::optional<Access> access_named(std::string_view name) {
  if (name == "read") return Access::read;
  if (name == "exec") return Access::exec;
  if (name == "write") return Access::write;
  return std::nullopt;
}

// Returns what is wrong with the line, or an empty string.
std::string add_line(std::string_view text, u32 line, Allow* allow) {
  text = skip_spaces(text);
  if (is_at_end(text)) return "";
  const std::string what = ascii_lower(first_word(text));
  std::string_view rest = skip_spaces(text.substr(what.size()));
  if (const auto access = access_named(what)) {
    if (is_at_end(rest)) return fmt::format("{0} needs a path, as in \"{0} /usr\"", what);
    for (; !is_at_end(rest); rest = skip_spaces(rest)) {
      AllowedPath path{.access = *access, .line = line};
      if (std::string wrong = take_path(rest, path); !wrong.empty()) return wrong;
      allow->paths.push_back(std::move(path));
    }
    return "";
  }
  const std::vector<std::string_view> values = words_of(rest);
  const std::string value = values.size() == 1 ? ascii_lower(values[0]) : "";
  if (what == "sockets") {
    if (value != "none" && value != "local" && value != "all") return "sockets needs one of none, local and all";
    allow->sockets = value == "none" ? Sockets::none : value == "local" ? Sockets::local : Sockets::all;
    return "";
  }
  if (what == "signals") {
    if (value != "own" && value != "all") return "signals needs either own or all";
    allow->signals = value == "own" ? Signals::own : Signals::all;
    return "";
  }
  return fmt::format("unknown keyword {}; begin the line with read, exec, write, sockets or signals",
                     quoted(first_word(text)));
}

// A file that exists may have any name, so this is asked only about one that does not.
std::string why_missing_is_wrong(const AllowedPath& missing) {
  const std::string& path = missing.path;
  const auto has = [&](std::string_view part) { return path.find(part) != std::string::npos; };
  if (!missing.is_quoted && path.find_first_of("*?[{") != std::string::npos)
    return "is a pattern, and patterns are not expanded; name the directory, which covers everything in it";
  if (!missing.is_quoted && (path.ends_with(',') || has(",/") || has(",~") || has(",-/") || has(",-~")))
    return "has a comma; separate paths with spaces only";
  if (missing.may_be_missing) return "";
  if (!missing.is_quoted && has("#")) return "does not exist; if # begins a comment, put a space before it";
  return "does not exist; create it, or write - before it if it may be missing";
}

}  // namespace

std::optional<Allow> parse_allow(std::string_view text, std::string* wrong, size_t max_bytes) {
  Allow allow;
  const std::string decoded = decode_text_file(text);
  if (decoded.size() > max_bytes) {
    *wrong = fmt::format("it is longer than {} KiB; name directories instead of single files", max_bytes / 1024);
    return std::nullopt;
  }
  u32 number = 0;
  for (const std::string_view line : split_lines(decoded)) {
    if (const std::string problem = add_line(line, ++number, &allow); !problem.empty()) {
      *wrong = fmt::format("line {}: {}", number, problem);
      return std::nullopt;
    }
  }
  return allow;
}

std::string check_paths(const Allow& allow, const std::string& home) {
  for (const AllowedPath& each : allow.paths) {
    const bool is_in_home = each.path.starts_with('~');
    const std::string path = is_in_home ? home + each.path.substr(1) : each.path;
    std::string wrong;
    if (is_in_home && home.empty())
      wrong = "needs a home directory; set HOME, or write the whole path";
    else if (struct stat facts{}; stat(path.c_str(), &facts) != 0)
      wrong = errno == ENOENT ? why_missing_is_wrong(each) : fmt::format("cannot be opened: {}", std::strerror(errno));
    if (!wrong.empty()) return fmt::format("line {}: {} {}", each.line, each.path, wrong);
  }
  return "";
}

}  // namespace omig::confine
