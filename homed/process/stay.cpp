// SPDX-License-Identifier: Apache-2.0
#include "homed/process/stay.h"

#include <algorithm>

#include "homed/process/processes.h"

namespace omig {
namespace {

// Siblings that left together come home together, and that counts as one trial.
void lengthen(Stay& stay, Stay::Reason reason, i64 first_ms, i64 now_ms) {
  constexpr u32 kMostDoublings = 7;
  stay.reason = reason;
  if (now_ms >= stay.until_ms) stay.until_ms = now_ms + (first_ms << std::min(stay.times++, kMostDoublings));
}

}  // namespace

void begin_stay(std::map<pid_t, Process>& all, Process& p, Stay::Reason reason, i64 now_ms) {
  constexpr i64 kLongStay_ms = 30'000, kShortStay_ms = 10'000;
  constexpr size_t kMostNames = 16;
  lengthen(p.stay, reason, reason == Stay::Reason::calls ? kShortStay_ms : kLongStay_ms, now_ms);
  const auto parent = all.find(p.parent_pid);
  if (parent == all.end() || reason == Stay::Reason::checkpoints) return;
  std::map<std::string, Stay>& stays = parent->second.stays_of_children;
  if (stays.size() >= kMostNames) stays.clear();
  lengthen(stays[p.name], reason, kShortStay_ms, now_ms);
}

void end_stay(std::map<pid_t, Process>& all, Process& p) {
  p.stay = {};
  if (const auto parent = all.find(p.parent_pid); parent != all.end()) parent->second.stays_of_children.erase(p.name);
}

const Stay& stay_of(const std::map<pid_t, Process>& all, const Process& p) {
  const auto parent = all.find(p.parent_pid);
  if (parent == all.end()) return p.stay;
  const std::map<std::string, Stay>& stays = parent->second.stays_of_children;
  const auto found = stays.find(p.name);
  return found != stays.end() && found->second.until_ms > p.stay.until_ms ? found->second : p.stay;
}

}  // namespace omig
