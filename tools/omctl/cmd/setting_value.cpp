// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/setting_value.h"

#include <fmt/format.h>

#include <algorithm>
#include <cmath>

#include "lib/base/fields.h"
#include "lib/base/words.h"
#include "tools/omctl/quantity.h"

namespace omig {
namespace {

Unit unit_of_setting(const std::string& name) {
  if (name == "patience" || name == "grace") return Unit::seconds;
  if (name == "guest_cpu" || name == "owner_load") return Unit::percent;
  return name == "guest_mb" ? Unit::mebibytes : Unit::none;
}

bool is_among(std::string_view word, std::initializer_list<std::string_view> words) {
  return std::ranges::count(words, word) > 0;
}

// "60,900,205" is the interval in seconds, and how much of 1000 is kept by slow and by fast decay.
std::optional<Json> parse_decay(std::string text) {
  std::ranges::replace(text, ',', ' ');
  const std::vector<std::string_view> parts = words_of(text);
  if (parts.size() != 3) return std::nullopt;
  const auto interval_s = parse_quantity(parts[0], Unit::seconds);
  const auto slow = parse_whole_quantity(parts[1], Unit::none), fast = parse_whole_quantity(parts[2], Unit::none);
  if (!interval_s || !slow || !fast) return std::nullopt;
  return Json{{"interval", std::llround(*interval_s * 1000)}, {"slow", *slow}, {"fast", *fast}};
}

}  // namespace

Expected<Json> parse_setting(const std::string& name, const Json& present, const std::string& typed) {
  const std::string text = ascii_lower(trim_spaces(typed));
  const auto must_be = [&](const std::string& what) {
    return failure(fmt::format("{} must be {}, not {}", name, what, typed));
  };
  const bool is_off = is_among(text, {"off", "no", "none"});
  if (name == "policy") return Json(text);
  if (present.is_string()) return Json(is_off ? "" : name == "cpu_baseline" ? text : std::string(trim_spaces(typed)));
  if (present.is_boolean()) {
    if (is_among(text, {"on", "yes", "y", "true", "1", "enable", "enabled"})) return Json(true);
    if (is_off || is_among(text, {"n", "false", "0", "disable", "disabled"})) return Json(false);
    return must_be("on or off");
  }
  if (name == "decay") {
    if (const auto decay = parse_decay(text)) return *decay;
    return must_be("SECONDS,SLOW,FAST, such as 1,975,926");
  }
  if (name == "speed") {
    if (is_among(text, {"measured", "auto"})) return Json(0);
    if (const auto factor = parse_quantity(text, Unit::none)) return Json(*factor);
    if (const auto percent = parse_quantity(text, Unit::percent)) return Json(*percent / 100);
    return must_be("a multiple of the reference CPU's, such as 1.5 or 150%, or measured");
  }
  const bool is_limit = name != "patience" && name != "gateways";
  if (is_limit && (is_off || text == "unlimited")) return Json(0);
  if (const auto number = parse_whole_quantity(text, unit_of_setting(name))) return Json(*number);
  return must_be(describe_whole_quantity(unit_of_setting(name)) + std::string(is_limit ? ", or off" : ""));
}

std::string setting_text(const std::string& name, const Json& value) {
  if (value.is_boolean()) return value.get<bool>() ? "on" : "off";
  if (value.is_string()) return value.get<std::string>().empty() ? "off" : value.get<std::string>();
  if (name == "speed" && value == 0.0) return "measured";
  if (name == "decay")
    return fmt::format("{},{},{}", field(value, "interval", 0) / 1000.0, field(value, "slow", 0),
                       field(value, "fast", 0));
  return value.dump();
}

}  // namespace omig
