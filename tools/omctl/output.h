// SPDX-License-Identifier: Apache-2.0
// Names, command lines, paths and reasons come from processes and other nodes, and must not command the user's
// terminal. Whatever may contain them is printed through these functions.
#pragma once

#include <fmt/format.h>

#include <nlohmann/json.hpp>
#include <string>

#include "lib/base/printable.h"

namespace omig {

template <class... Args>
void print_line(fmt::format_string<Args...> format, Args&&... args) {
  fmt::print("{}\n", printable(fmt::format(format, std::forward<Args>(args)...)));
}

template <class... Args>
void print_error_line(fmt::format_string<Args...> format, Args&&... args) {
  fmt::print(stderr, "{}\n", printable(fmt::format(format, std::forward<Args>(args)...)));
}

// Unlike the two above it does not throw, for a command that must finish after its terminal or connection has closed.
inline void try_print_line(FILE* stream, const std::string& line) {
  std::fputs((printable(line) + "\n").c_str(), stream);
}

// Programs need the exact values, so here everything but printable ASCII is escaped and nothing is replaced.
inline std::string json_line(const nlohmann::json& json) {
  return json.dump(-1, ' ', true, nlohmann::json::error_handler_t::replace) + "\n";
}

inline void print_json(const nlohmann::json& json) { fmt::print("{}", json_line(json)); }

}  // namespace omig
