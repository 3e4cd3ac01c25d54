// SPDX-License-Identifier: Apache-2.0
#include "homed/node/settings.h"

#include <algorithm>
#include <array>
#include <cstring>

#include "homed/node/processors.h"
#include "homed/node/speed.h"
#include "lib/base/printable.h"
#include "lib/link/peer.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"
#include "lib/os/proc.h"
#include "lib/wire/link.h"

namespace omig {

namespace {

constexpr size_t kMostBytes = 64 << 10;
constexpr u32 kMostGateways = 2;  // openMosix'

// The first release ignores a file with names that it does not know. So newer settings are stored only while they
// differ from their defaults, as are all texts.
struct Switch {
  std::string_view name;
  bool Settings::*value;
  bool is_newer = false;
};
constexpr std::array kSwitches{
    Switch{"block", &Settings::block},       Switch{"stay", &Settings::stay},
    Switch{"lstay", &Settings::lstay},       Switch{"quiet", &Settings::quiet},
    Switch{"mptcp", &Settings::mptcp},       Switch{"mixed_cpus", &Settings::mixed_cpus},
    Switch{"cache", &Settings::cache, true}, Switch{"remote_admin", &Settings::remote_admin, true},
    Switch{"mfs", &Settings::mfs, true},     Switch{"protect", &Settings::protect, true},
    Switch{"protect_guests", &Settings::protect_guests, true}};

struct TextSetting {
  std::string_view name;
  std::string Settings::*value;
  bool is_secret;  // A command or a URL may hold a token.
};
constexpr std::array kTexts{TextSetting{"metrics", &Settings::metrics, false},
                            TextSetting{"notify_command", &Settings::notify_command, true},
                            TextSetting{"notify_url", &Settings::notify_url, true},
                            TextSetting{"cpu_baseline", &Settings::cpu_baseline, false},
                            TextSetting{"mfs_exports", &Settings::mfs_exports, false},
                            TextSetting{"dfsa", &Settings::dfsa, false},
                            TextSetting{"quota_free", &Settings::quota_free, false}};
constexpr size_t kMostTextBytes = 2'000;

std::string file_of(const std::string& kept_dir) { return kept_dir + "/settings.json"; }

Json to_json(const Settings& settings) {
  Json json = Json::object();
  const Settings defaults;
  for (const Switch& each : kSwitches)
    if (!each.is_newer || settings.*each.value != defaults.*each.value)
      json[std::string(each.name)] = settings.*each.value;
  json["speed"] = settings.speed;
  json["gateways"] = settings.gateways;
  json["patience"] = settings.patience_s;
  for (const LimitName& each : kLimits) json[std::string(each.name)] = settings.limits.*each.value;
  json["decay"] = {{"interval", settings.decay.interval_ms},
                   {"slow", settings.decay.slow_permille},
                   {"fast", settings.decay.fast_permille}};
  if (settings.balance) json["balance"] = *settings.balance;
  if (settings.policy != nullptr) json["policy"] = settings.policy->name;
  for (const TextSetting& each : kTexts)
    if (!(settings.*each.value).empty()) json[std::string(each.name)] = settings.*each.value;
  return json;
}

bool is_list_of_directories(std::string_view text) {
  return text.empty() || std::ranges::all_of(split_at(text, ':'), [](std::string_view path) {
           return path.starts_with('/') && !path.ends_with(' ') && path.find(" /") == std::string_view::npos &&
                  path.find(",/") == std::string_view::npos;
         });
}

// Takes what `json` says into `settings`. Empty: done; else what is wrong with it, and `settings` is half changed.
std::string take(const Json& json, Settings& settings) {
  for (const auto& [name, value] : json.items()) {
    const auto* found = std::ranges::find(kSwitches, name, &Switch::name);
    if (found != kSwitches.end() || name == "balance") {
      if (!value.is_boolean()) return name + " must be on or off (true or false in JSON), not " + value.dump();
      if (found != kSwitches.end())
        settings.*found->value = value.get<bool>();
      else
        settings.balance = value.get<bool>();
    } else if (name == "policy") {
      const std::string policy = value.is_string() ? value.get<std::string>() : value.dump();
      settings.policy = cluster::policy_named(policy);
      if (settings.policy == nullptr)
        return fmt::format("there is no policy {}; choose one of {}", policy, policy_names());
    } else if (const auto* text = std::ranges::find(kTexts, name, &TextSetting::name); text != kTexts.end()) {
      if (!value.is_string() || printable(value.get<std::string>(), kMostTextBytes) != value.get<std::string>())
        return fmt::format("{} must be one line of text of at most {} bytes, or off (empty in JSON)", name,
                           kMostTextBytes);
      settings.*text->value = value.get<std::string>();
      if (!is_list_of_directories(settings.mfs_exports) || !is_list_of_directories(settings.dfsa) ||
          !is_list_of_directories(settings.quota_free))
        return name + " must be absolute paths with colons between them, as in /data:/scratch, not " + value.dump();
      const std::string& level = settings.cpu_baseline;
      if (!level.empty() && level != "auto" && !features_of_level(level))
        return "cpu_baseline must be x86-64-v2, x86-64-v3, x86-64-v4, auto or off, not " + level;
    } else if (name == "speed") {
      const double speed = value.is_number() ? value.get<double>() : -1;
      if (speed != 0 && (speed < 0.01 || speed > 100))
        return "speed must be a number from 0.01 to 100 (1 is the reference), or 0 to measure it, not " + value.dump();
      settings.speed = speed;
    } else if (name == "gateways") {
      if (!value.is_number_unsigned() || value.get<u64>() > kMostGateways)
        return fmt::format("gateways must be 0 to {}, not {}", kMostGateways, value.dump());
      settings.gateways = value.get<u32>();
    } else if (name == "patience") {
      if (!value.is_number_unsigned() || value.get<u64>() > wire::kMostPatience_s)
        return fmt::format("patience must be 0 to {} seconds, not {}", wire::kMostPatience_s, value.dump());
      settings.patience_s = value.get<u32>();
    } else if (const auto* limit = std::ranges::find(kLimits, name, &LimitName::name); limit != kLimits.end()) {
      const u64 number = value.is_number_unsigned() ? value.get<u64>() : ~0ull;
      if (number != 0 && (number < limit->least || number > limit->most))
        return fmt::format("{} must be {} to {} {}, or 0 for no limit, not {}", name, limit->least, limit->most,
                           limit->unit, value.dump());
      settings.limits.*limit->value = static_cast<u32>(number);
    } else if (name == "decay") {
      if (!value.is_object()) return "decay must be an object with interval, slow and fast, not " + value.dump();
      cluster::DecaySettings& decay = settings.decay;
      for (const auto& [part, number] : value.items()) {
        if (!number.is_number_unsigned() || number.get<u64>() > 3'600'000)
          return fmt::format("decay: {} cannot be {}; {}", part, number.dump(), cluster::kDecayRange);
        if (part == "interval")
          decay.interval_ms = number.get<i64>();
        else if (part == "slow")
          decay.slow_permille = number.get<u32>();
        else if (part == "fast")
          decay.fast_permille = number.get<u32>();
        else
          return "decay has no part " + part + "; use interval, slow and fast";
      }
      if (!cluster::sensible(decay)) return std::string(cluster::kDecayRange);
    } else {
      return "there is no setting " + name + "; omctl set lists them";
    }
  }
  return "";
}

void apply_speed(Daemon& d, double speed) {
  const double given = speed != 0 ? speed : d.config.speed_option;
  d.config.speed_given = given != 0;  // if not, capacity.cpp looks after it again
  d.config.speed = given != 0 ? given : cached_speed(d.config.state_dir, speed_key()).value_or(d.config.speed);
}

void adopt(Daemon& d, const Settings& settings) {
  if (settings.speed != d.settings.speed) apply_speed(d, settings.speed);
  d.settings = settings;
  d.config.balance = settings.balance.value_or(d.config.balance);
  d.processes.decay = settings.decay;
  d.links.assume_gateways(settings.gateways);
  d.hooks.settings_changed();
}

void log_overridden_flags(const Config& flags, const Settings& stored) {
  const auto ignored = [](const std::string& flag, const char* name, const std::string& is, const std::string& wanted) {
    log("ignoring {0}, because `omctl set {1} {2}` is stored; run `omctl set {1} {3}` to change that", flag, name, is,
        wanted);
  };
  if (flags.speed_option != 0 && stored.speed != 0 && stored.speed != flags.speed_option)
    ignored(fmt::format("--speed {}", flags.speed_option), "speed", fmt::format("{}", stored.speed), "measured");
  if (!flags.balance && stored.balance.value_or(false)) ignored("--no-balance", "balance", "on", "off");
  const std::string policy(flags.policy->name);
  if (flags.policy_given && stored.policy != nullptr && stored.policy->name != policy)
    ignored("--policy " + policy, "policy", std::string(stored.policy->name), policy);
}

}  // namespace

std::string keep_settings(Daemon& d, const Settings& wanted) {
  std::string wrong;
  if (!replace_file(file_of(d.config.kept_dir), to_json(wanted).dump(2) + "\n")) {
    wrong = fmt::format("cannot write {}: {}", file_of(d.config.kept_dir), error_text());
    // A node whose disk is full or failing must all the more be able to give its guests back.
    Settings rest = wanted;
    rest.block = d.settings.block;
    rest.lstay = d.settings.lstay;
    if (to_json(rest) != to_json(d.settings)) return wrong;
    log("{}; block and lstay are changed only until homed ends", wrong);
  }
  d.settings_not_stored = wrong;
  adopt(d, wanted);
  return "";
}

void restore_settings(Daemon& d) {
  const auto text = read_text_file(file_of(d.config.kept_dir), kMostBytes);
  if (!text) return;
  Settings settings;
  const Json json = json_from(*text);
  const std::string wrong = json.is_object() ? take(json, settings) : "not a JSON object";
  if (!wrong.empty()) {
    log("{}: {}; the default settings are used until omctl set replaces the file", file_of(d.config.kept_dir), wrong);
    return;
  }
  log_overridden_flags(d.config, settings);
  adopt(d, settings);
  if (settings.policy != nullptr) d.config.policy = settings.policy;
}

Json answer_settings(const Daemon& d, bool with_secrets) {
  Json settings = to_json(d.settings);
  for (const Switch& each : kSwitches) settings[std::string(each.name)] = d.settings.*each.value;
  for (const TextSetting& each : kTexts) {
    const std::string& text = d.settings.*each.value;
    settings[std::string(each.name)] = each.is_secret && !with_secrets && !text.empty() ? "(hidden)" : text;
  }
  settings["policy"] = d.config.policy->name;
  settings["balance"] = d.config.balance;
  return {{"ok", true}, {"node", d.config.name}, {"settings", settings}, {"cpu_level", baseline_in_force(d)}};
}

Json change_settings(Daemon& d, const Json& request) {
  Settings wanted = d.settings;
  Json values = request;
  values.erase("op");
  if (const std::string wrong = take(values, wanted); !wrong.empty()) return refusal(wrong, ErrorCode::invalid);
  if (wanted.mptcp && !d.settings.mptcp && !has_multipath())
    return refusal("this kernel has no MPTCP, or does not let it be used (sysctl net.mptcp.enabled)");
  // guest_mb does without: who has too much is sent home. This needs the kernel.
  const u32 cpu = wanted.limits.guest_cpu;
  if (const std::string why = d.groups.why_not({.cpu_percent = cpu});
      cpu != d.settings.limits.guest_cpu && !why.empty())
    return refusal("guest_cpu: " + why);
  if (const std::string wrong = d.hooks.settings_changing(wanted); !wrong.empty()) return refusal(wrong, ErrorCode::invalid);
  if (const std::string wrong = keep_settings(d, wanted); !wrong.empty()) {
    d.hooks.settings_changing(d.settings);
    return refusal(wrong);
  }
  // The request "policy" chooses one without storing it, and a change of other settings must not undo that.
  if (values.contains("policy")) d.config.policy = wanted.policy;
  log("settings {}", answer_settings(d, false)["settings"].dump());
  Json answer = answer_settings(d);
  if (!d.settings_not_stored.empty()) answer["not_stored"] = d.settings_not_stored;
  return answer;
}

}  // namespace omig
