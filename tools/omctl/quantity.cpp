// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/quantity.h"

#include <fmt/format.h>

#include <array>
#include <charconv>
#include <cmath>

#include "lib/base/typed_text.h"

namespace omig {
namespace {

struct UnitSuffix {
  Unit unit;
  std::string_view spellings;
  double factor;
};

// Sizes of memory are binary however they are spelled.
constexpr std::array kUnitSuffixes{
    UnitSuffix{Unit::seconds, "|ms|", 0.001},
    UnitSuffix{Unit::seconds, "|s|sec|secs|second|seconds|", 1},
    UnitSuffix{Unit::seconds, "|m|min|mins|minute|minutes|", 60},
    UnitSuffix{Unit::seconds, "|h|hour|hours|", 3'600},
    UnitSuffix{Unit::seconds, "|d|day|days|", 86'400},
    UnitSuffix{Unit::mebibytes, "|k|ki|kb|kib|", 1.0 / 1024},
    UnitSuffix{Unit::mebibytes, "|m|mi|mb|mib|", 1},
    UnitSuffix{Unit::mebibytes, "|g|gi|gb|gib|", 1024},
    UnitSuffix{Unit::mebibytes, "|t|ti|tb|tib|", 1024 * 1024},
    UnitSuffix{Unit::percent, "|%|percent|", 1},
};

}  // namespace

std::optional<double> parse_quantity(std::string_view text, Unit unit) {
  constexpr double kLargest = 1e12;
  text = trim_spaces(text);
  if (text.starts_with('+')) text.remove_prefix(1);
  double number = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc() || std::isnan(number) || number < 0 || number > kLargest) return std::nullopt;
  const std::string suffix = ascii_lower(skip_spaces(text.substr(static_cast<size_t>(end - text.data()))));
  if (suffix.empty()) return number;
  for (const UnitSuffix& each : kUnitSuffixes)
    if (each.unit == unit && each.spellings.contains("|" + suffix + "|")) return number * each.factor;
  return std::nullopt;
}

std::optional<long long> parse_whole_quantity(std::string_view text, Unit unit) {
  const std::optional<double> value = parse_quantity(text, unit);
  if (!value) return std::nullopt;
  // 1.2G is a fair size, but nothing may be rounded to 0, which often means no limit.
  const double tolerance = *value * (unit == Unit::mebibytes ? 0.01 : 1e-12);
  if (std::abs(*value - std::round(*value)) > tolerance) return std::nullopt;
  return std::llround(*value);
}

const char* describe_whole_quantity(Unit unit) {
  switch (unit) {
    case Unit::seconds: return "a whole number of seconds, such as 60, 60s or 5min";
    case Unit::mebibytes: return "a whole number of MiB, such as 512, 512M or 2G";
    case Unit::percent: return "a whole number of percent, such as 50 or 50%";
    case Unit::none: break;
  }
  return "a whole number";
}

CLI::Validator whole_quantity(Unit unit, long long least, long long most) {
  const auto convert = [=](std::string& text) {
    const std::optional<long long> value = parse_whole_quantity(text, unit);
    if (!value || *value < least || *value > most)
      return fmt::format("needs {}, from {} to {}, not {}", describe_whole_quantity(unit), least, most, text);
    text = std::to_string(*value);
    return std::string();
  };
  return {convert, fmt::format("{}..{}", least, most)};
}

}  // namespace omig
