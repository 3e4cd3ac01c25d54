// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/host_list.h"

#include <fmt/format.h>

#include <algorithm>
#include <cctype>
#include <set>

#include "lib/base/words.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"
#include "lib/os/proc.h"

namespace omig::deploy {
namespace {

using HostNames = std::vector<std::string>;

constexpr size_t kMostHosts = 10'000, kLongestPattern = 4'096;

bool is_short_number(std::string_view text) {
  return !text.empty() && text.size() < 10 && text.find_first_not_of("0123456789") == std::string_view::npos;
}

Expected<> add_plain_host(const std::string& host, HostNames& hosts) {
  const auto is_allowed = [](unsigned char c) {
    return std::isalnum(c) != 0 || c > 0x7f || std::string_view("._-@:%+/\\").contains(static_cast<char>(c));
  };
  // ssh would take a bare number for an address.
  if (host.starts_with('-') || host.ends_with('@') || is_short_number(host) || !std::ranges::all_of(host, is_allowed))
    return failure(fmt::format("{} is not a host like pc1, ann@pc1 or pc[01-20]", omig::quoted(host)));
  if (hosts.size() == kMostHosts) return failure(fmt::format("there are more than {} hosts", kMostHosts));
  hosts.push_back(host);
  return {};
}

// Expands the first pair of brackets, and the others by recursion.
Expected<> add_host_pattern(const std::string& pattern, HostNames& hosts) {
  const size_t open = pattern.find('['), close = pattern.find(']', open);
  if (close == std::string::npos || close == open + 1 || pattern.size() > kLongestPattern)
    return add_plain_host(pattern, hosts);
  const std::string before = pattern.substr(0, open), inside = pattern.substr(open + 1, close - open - 1),
                    after = pattern.substr(close + 1);
  const bool is_ipv6 = std::ranges::count(inside, ':') > 1 && after.empty();
  if (is_ipv6) return add_plain_host(before + inside, hosts);
  for (const std::string_view range : split_at(inside, ',')) {
    const size_t dash = range.find_first_of("-:");
    const std::string_view first = range.substr(0, dash), last = range.substr(dash + 1);
    if (!is_short_number(first) || !is_short_number(last) || leading_integer<int>(first) > leading_integer<int>(last))
      return failure(fmt::format("{} needs rising numbers in its brackets, as in pc[01-20,25]", omig::quoted(pattern)));
    for (int number = leading_integer<int>(first); number <= leading_integer<int>(last); ++number)
      if (auto added = add_host_pattern(fmt::format("{}{:0{}}{}", before, number, first.size(), after), hosts); !added)
        return added;
  }
  return {};
}

// Splits at white space, commas and semicolons, but neither inside brackets nor around an equals sign.
HostNames split_host_line(std::string_view line) {
  HostNames parts;
  bool in_brackets = false;
  for (const std::string_view word : words_of(line)) {
    if (parts.empty() || !(in_brackets || word.starts_with('=') || parts.back().ends_with('='))) parts.emplace_back();
    for (const char c : word) {
      in_brackets = c == '[' || (in_brackets && c != ']');
      if (!in_brackets && (c == ',' || c == ';'))
        parts.emplace_back();
      else
        parts.back() += c;
    }
  }
  std::erase(parts, "");
  return parts;
}

// A node counts its CPUs itself, so the counts of `pc1 slots=4`, `pc1:4` and `pc1 4` are dropped.
Expected<> add_hostfile_line(std::string_view line, HostNames& hosts) {
  static const std::set<std::string> kCounts{"slots", "max_slots", "max-slots", "cpu", "cpus", "count"};
  const size_t earlier = hosts.size();
  for (std::string part : split_host_line(line)) {
    const size_t equals = part.find('='), colon = part.find(':');
    const bool is_count = is_short_number(part.substr(equals + 1)) &&
                          (equals == std::string::npos || kCounts.contains(ascii_lower(part.substr(0, equals))));
    if (is_count && hosts.size() > earlier) continue;
    if (colon != std::string::npos && colon > 0 && is_short_number(part.substr(colon + 1))) part.resize(colon);
    if (auto added = add_host_pattern(part, hosts); !added) return added;
  }
  return {};
}

Expected<> add_hostfile(const std::string& file, HostNames& hosts) {
  const auto bytes = read_text_file(file == "-" ? "/dev/stdin" : file);
  if (!bytes) return failure(fmt::format("cannot read {}: {}", file, error_text()));
  const std::string text = decode_text_file(*bytes);
  size_t number = 0;
  for (const std::string_view line : split_lines(text)) {
    ++number;
    if (const auto added = add_hostfile_line(line, hosts); !added)
      return failure(fmt::format("{}:{}: {}", file, number, added.error().message));
  }
  return {};
}

}  // namespace

Expected<HostNames> read_hosts(const HostNames& words, const std::string& file) {
  HostNames hosts;
  for (const std::string& word : words)
    for (const std::string& pattern : split_host_line(word))
      if (const auto added = add_host_pattern(pattern, hosts); !added) return failure(added.error());
  if (const auto added = file.empty() ? Expected<>() : add_hostfile(file, hosts); !added) return failure(added.error());
  if (hosts.empty()) return failure(file.empty() ? "no host is given" : file + " names no host");
  std::set<std::string> seen;
  std::erase_if(hosts, [&](const std::string& host) { return !seen.insert(host).second; });
  return hosts;
}

}  // namespace omig::deploy
