// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/extras.h"

#include <fmt/format.h>

#include <algorithm>
#include <csignal>
#include <cstring>
#include <nlohmann/json.hpp>

#include "homed/host/process/guest_timers.h"
#include "lib/os/proc.h"

namespace omig::image {

NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(IntervalTimer, interval_s, interval_us, left_s, left_us)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(Timer, id, clock, clock_tid, signal, target_tid, overrun, value, left_ns,
                                   interval_ns)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(MemoryUse, minor_faults, major_faults, peak_kib)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(Extras, profiling, timers, proc_fds, elsewhere, unrecorded)

}  // namespace omig::image

namespace omig::host {
namespace {

bool is_sane(const image::Timer& timer) {
  return timer.clock >= 0 && timer.signal >= 0 && timer.signal < NSIG && timer.left_ns >= 0 &&
         timer.left_ns <= kLongestTimerNs && timer.interval_ns >= 0 && timer.interval_ns <= kLongestTimerNs;
}

// `text` begins at one timer's lines in /proc/PID/timers. The clock is left as the kernel has it.
image::Timer parse_timer(std::string_view text) {
  const auto behind = [](std::string_view field, char mark) { return field.substr(field.find(mark) + 1); };
  const std::string_view signal = status_field(text, "signal");
  const std::string_view notify = status_field(text, "notify");
  return {.id = leading_integer<i32>(status_field(text, "ID")),
          .clock = leading_integer<i32>(status_field(text, "ClockID")),
          .signal = notify.starts_with("none") ? 0 : leading_integer<i32>(signal),
          .target_tid = behind(notify, '/').starts_with("tid") ? leading_integer<i32>(behind(notify, '.')) : 0,
          .value = leading_integer<u64>(behind(signal, '/'), 16)};
}

// The kernel does not say which thread has made a timer on its own CPU clock. Profilers have each thread signal
// itself. The C library's helper for SIGEV_THREAD, which takes signal 32, never makes one. Returns 0 if it is unknown.
i32 likely_creator(const image::Timer& timer, std::span<const pid_t> tids) {
  constexpr int kHelperSignal = 32;
  if (timer.target_tid != 0) return timer.signal != kHelperSignal ? timer.target_tid : 0;
  return tids.size() == 1 ? tids.front() : 0;
}

}  // namespace

nlohmann::json extras_to_json(const image::Extras& extras) { return extras; }

std::optional<image::Extras> extras_from_json(const nlohmann::json& json) {
  try {
    auto extras = json.get<image::Extras>();
    if (extras.timers.size() <= kMostTimers && std::ranges::all_of(extras.timers, is_sane)) return extras;
    return std::nullopt;
  } catch (const nlohmann::json::exception&) {
    return std::nullopt;
  }
}

Expected<std::vector<image::Timer>> read_timers(pid_t pid, std::span<const pid_t> tids,
                                                const std::function<std::optional<itimerspec>(i32)>& ask) {
  const std::string text = "\n" + read_file(proc_file(pid, "timers"), 64U << 20);
  std::vector<image::Timer> timers;
  for (size_t at = 0; (at = text.find("\nID:", at)) != std::string::npos;) {
    image::Timer timer = parse_timer(std::string_view(text).substr(++at));
    if (timer.clock >= 0 && timer.target_tid == 0) continue;
    if (!resolve_clock(&timer, pid, likely_creator(timer, tids)))
      return failure("it has a timer on a CPU clock that cannot be followed away from home (timer_create)");
    if (timers.size() == kMostTimers)
      return failure(fmt::format("it has more than {} timers of CPU time or for single threads", kMostTimers));
    const std::optional<itimerspec> setting = ask(timer.id);
    if (!setting) return failure(fmt::format("its timer {} cannot be read", timer.id));
    timer.left_ns = timer_ns(setting->it_value);
    timer.interval_ns = timer_ns(setting->it_interval);
    timers.push_back(timer);
  }
  return timers;
}

void drop_expired_timers(image::Image* image) {
  constexpr i64 kJustExpiredNs = 100'000'000;  // One with more time left was armed again after its signal.
  for (const image::Pending& pending : image->pending) {
    siginfo_t info{};
    std::memcpy(&info, pending.siginfo, sizeof info);
    for (image::Timer& timer : image->extras.timers)
      if (info.si_code == SI_TIMER && info.si_timerid == timer.id && timer.interval_ns == 0 &&
          timer.left_ns < kJustExpiredNs)
        timer.left_ns = 0;
  }
}

image::MemoryUse memory_elsewhere(std::span<const image::UsageRecord> ledger, i32 pid) {
  image::MemoryUse sum;
  for (size_t i = 1; i < ledger.size(); ++i)
    if (ledger[i].pid == image::kMemoryRecord && ledger[i - 1].pid == pid) sum.add(image::memory_in(ledger[i]));
  return sum;
}

}  // namespace omig::host
