// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/stored_programs.h"

#include <array>

#include "lib/base/fields.h"

namespace omig::cluster {
namespace {

constexpr u32 kStoredProgramsVersion = 1;
constexpr std::array kStoredFigures{
    std::pair{"life_ms", &Program::life_ms},
    std::pair{"cpu_ms", &Program::cpu_ms},
    std::pair{"demand", &Program::demand},
    std::pair{"calls_per_s", &Program::calls_per_s},
    std::pair{"local_calls_per_s", &Program::local_calls_per_s},
    std::pair{"bytes_per_s", &Program::bytes_per_s},
    std::pair{"rss_bytes", &Program::rss_bytes},
};

std::optional<Program> program_in(const nlohmann::json& entry) {
  constexpr double kLargestFigure = 1e15;
  Program program{.runs = field<u32>(entry, "runs", 0), .was_away = field(entry, "was_away", false)};
  for (const auto& [key, figure] : kStoredFigures) {
    program.*figure = field(entry, key, -1.0);
    if (program.*figure < 0 || program.*figure > kLargestFigure) return std::nullopt;
  }
  return program.runs == 0 ? std::nullopt : std::optional(program);
}

}  // namespace

std::string store_programs(const Programs& programs) {
  constexpr std::string_view kEnd = "\n]}\n";
  std::string text = R"({"version":)" + std::to_string(kStoredProgramsVersion) + R"(,"programs":[)";
  const char* separator = "\n";
  for (const std::string& name : programs.names_by_last_use()) {
    const Program& program = *programs.find(name);
    nlohmann::json entry{{"name", name}, {"runs", program.runs}, {"was_away", program.was_away}};
    for (const auto& [key, figure] : kStoredFigures) entry[key] = program.*figure;
    const std::string line = separator + entry.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
    if (text.size() + line.size() + kEnd.size() > kMostStoredProgramsBytes) break;
    text += line;
    separator = ",\n";
  }
  return text.append(kEnd);
}

std::optional<Programs> load_programs(std::string_view text) {
  const nlohmann::json stored = json_from(text);
  const auto entries = stored.find("programs");
  if (field<u32>(stored, "version", 0) != kStoredProgramsVersion || entries == stored.end() || !entries->is_array())
    return std::nullopt;
  Programs programs;
  for (const nlohmann::json& entry : *entries) {
    const std::string name = text_field(entry, "name");
    if (const auto program = program_in(entry); program && !name.empty()) programs.add_older(name, *program);
  }
  return programs;
}

}  // namespace omig::cluster
