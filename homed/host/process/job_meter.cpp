// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/job_meter.h"

#include <fmt/format.h>

#include <algorithm>
#include <nlohmann/json.hpp>

#include "homed/host/process/guest.h"

namespace omig::host {

void JobMeter::count_move() {
  const std::lock_guard lock(mutex_);
  ++usage_.moves;
}

void JobMeter::count_wait(std::string_view call, u32 round_trips, std::chrono::nanoseconds waited, bool may_block) {
  // What takes longer is not the link's doing, such as the opening of a file on a server that hangs.
  constexpr std::chrono::nanoseconds kLongestRoundTrip = std::chrono::milliseconds(250);
  const std::lock_guard lock(mutex_);
  round_trip_ = std::min(round_trip_, waited);
  const auto lost = std::min(waited, round_trips * (may_block ? round_trip_ : kLongestRoundTrip));
  usage_.waits[std::string(call)] += {static_cast<u64>(lost / std::chrono::microseconds(1)), round_trips};
}

u64 JobMeter::used_us(const image::CpuTime& here) const {
  const u64 all_ns = guest_.cpu.shown(here).total_ns();
  return (all_ns - std::min(all_ns, guest_.header.account.shown.total_ns())) / 1000;
}

monitor::JobUsage JobMeter::with_cpu(u64 all_us) const {
  monitor::JobUsage usage = usage_;
  usage.cpu_us[guest_.context.facts.node] = all_us - std::min(all_us, reported_us_);
  return usage;
}

monitor::JobUsage JobMeter::unreported(const image::CpuTime& here) const {
  const u64 all_us = used_us(here);
  const std::lock_guard lock(mutex_);
  return with_cpu(all_us);
}

std::vector<u8> JobMeter::take_report(const image::CpuTime& here) {
  const image::Account& account = guest_.header.account;
  if (account.directory[0] == 0) return {};
  const u64 all_us = used_us(here);
  const std::lock_guard lock(mutex_);
  nlohmann::json report = with_cpu(all_us).to_report();
  usage_ = {};
  reported_us_ = std::max(reported_us_, all_us);
  report["lineage"].push_back(guest_.home_pid.value);
  for (const i32 ancestor : account.ancestors)
    if (ancestor != 0) report["lineage"].push_back(ancestor);
  const std::string line = report.dump(-1, ' ', true, nlohmann::json::error_handler_t::replace) + '\n';
  return append_frame(
      std::as_bytes(std::span(line)),
      fmt::format("{}/{}{}", account.directory, monitor::kReportsPrefix, guest_.context.facts.home_uid) + '\0');
}

void JobMeter::report_to(Deputy& deputy, const image::CpuTime& here) {
  if (const std::vector<u8> body = take_report(here); !body.empty()) deputy.tell(wire::Type::account, body);
}

}  // namespace omig::host
