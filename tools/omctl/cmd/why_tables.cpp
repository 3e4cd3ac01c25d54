// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/why_tables.h"

#include <algorithm>
#include <ranges>

#include "lib/base/fields.h"
#include "tools/omctl/client.h"

namespace omig {
namespace {

void print_figure(const char* label, const std::string& value) { print_line("{:<22} {}", label, value); }

void print_process_figures(const Json& figures) {
  print_figure("policy", text_field(figures, "policy"));
  print_figure("runnable threads", fmt::format("{:.2f}", field(figures, "demand", 0.0)));
  print_figure("age", fmt::format("{:.1f} s", field(figures, "age_ms", 0.0) / 1000));
  print_figure("memory", fmt::format("{} MiB", field<u64>(figures, "rss_bytes", 0) >> 20));
  const std::string rates = fmt::format("{:.0f}/s, with {:.0f} kB/s", field(figures, "calls_per_s", 0.0),
                                        field(figures, "bytes_per_s", 0.0) / 1000);
  print_figure("calls that need home", field(figures, "calls_counted", true) ? rates : "not counted at present");
}

void print_calls_of_stay(const Json& answer) {
  print_figure("calls answered there", std::to_string(field<u64>(answer, "calls_local", 0)));
  print_figure("calls sent home", std::to_string(field<u64>(answer, "calls", 0)));
  print_figure("time in those calls", fmt::format("{:.2f} s, including any time that they blocked at home",
                                                  field(answer, "home_wait_ms", 0.0) / 1000));
}

void print_waits(const Json& waits) {
  constexpr std::string_view kRow = "{:>7}  {:<18} {}";
  constexpr size_t kMostRows = 8;
  if (waits.empty()) return;
  fmt::print("\n");
  print_line(kRow, "WAITS", "IN", "FOR");
  for (const Json& wait : waits | std::views::take(kMostRows))
    print_line(kRow, field<u64>(wait, "count", 0), text_field(wait, "call"), text_field(wait, "reason"));
}

void print_considered_nodes(const Json& nodes) {
  size_t width = 8;
  for (const Json& node : nodes) width = std::max(width, text_field(node, "name").size());
  constexpr std::string_view kRow = "{:<{}} {:>6} {:>6} {:>6} {:>9} {:>7} {:>9} {:>7} {:>7}";
  fmt::print("\n");
  print_line(kRow, "NODE", width, "LOAD", "CPUS", "SPEED", "FREE/MIB", "RTT/MS", "SLOWDOWN", "MOVE/S", "GAIN/S");
  for (const Json& node : nodes) {
    const auto cell = [&](const char* key) {
      return node.contains(key) ? fmt::format("{:.2f}", field(node, key, 0.0)) : "-";
    };
    print_line(kRow, text_field(node, "name"), width, cell("load"), cell("cpus"), cell("speed"),
               field<u64>(node, "free_bytes", 0) >> 20, cell("rtt_ms"), cell("slowdown"), cell("move_s"),
               cell("gain_s"));
  }
}

}  // namespace

void print_why_tables(const Json& answer) {
  const Json figures = answer.value("figures", Json());
  if (figures.contains("outlook")) print_line("{}", text_field(figures, "outlook"));
  // A node of an older release sends its figures only as a paragraph.
  if (!figures.is_object() && answer.contains("decision")) print_line("{}", text_field(answer, "decision"));
  if (figures.is_object() || answer.contains("calls_local")) fmt::print("\n");
  if (figures.is_object()) print_process_figures(figures);
  if (answer.contains("calls_local")) print_calls_of_stay(answer);
  print_waits(answer.value("waits", Json()));
  if (figures.contains("nodes")) print_considered_nodes(figures["nodes"]);
}

}  // namespace omig
