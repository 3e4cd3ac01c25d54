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
  stay.since_ms = now_ms;
  if (now_ms >= stay.until_ms) stay.until_ms = now_ms + (first_ms << std::min(stay.times++, kMostDoublings));
}

// A sibling at home may have got through the burst before the others were back. A later one's start tells nothing.
Stay unless_outdated(const Stay& stay, const Process& p) {
  constexpr i64 kReturnTakes_ms = 3'000;
  if (stay.reason == Stay::Reason::checkpoints || p.sampled_ms - static_cast<i64>(p.age_ms) > stay.since_ms)
    return stay;
  const bool has_calmed = p.phases.has_calmed_since(stay.since_ms - kReturnTakes_ms) ||
                          (stay.reason == Stay::Reason::calls && p.phases.has_calmed_away());
  return has_calmed ? Stay{} : stay;
}

// Returns null if its parent is not known.
Stay* stay_for_siblings(std::map<pid_t, Process>& all, const Process& p) {
  constexpr size_t kMostNames = 16;
  const auto parent = all.find(p.parent_pid);
  if (parent == all.end()) return nullptr;
  std::map<std::string, Stay>& stays = parent->second.stays_of_children;
  if (stays.size() >= kMostNames && !stays.contains(p.name))
    stays.erase(std::ranges::min_element(stays, {}, [](const auto& each) { return each.second.until_ms; }));
  return &stays[p.name];
}

}  // namespace

void begin_stay(std::map<pid_t, Process>& all, Process& p, Stay::Reason reason, i64 now_ms) {
  constexpr i64 kLongStay_ms = 30'000, kShortStay_ms = 10'000;
  constexpr u64 kCostOfBadVisit_ms = 400;
  lengthen(p.stay, reason, reason == Stay::Reason::calls ? kShortStay_ms : kLongStay_ms, now_ms);
  Stay* const siblings = reason == Stay::Reason::checkpoints ? nullptr : stay_for_siblings(all, p);
  if (siblings == nullptr) return;
  if (siblings->credit_ms == 0) lengthen(*siblings, reason, kShortStay_ms, now_ms);
  siblings->credit_ms -= std::min(siblings->credit_ms, kCostOfBadVisit_ms);
}

void note_good_visit(std::map<pid_t, Process>& all, const Process& p, u64 cpu_ms) {
  constexpr u64 kTooShortToLag_ms = 100, kMostCredit_ms = 3'000;
  Stay* const siblings = cpu_ms > kTooShortToLag_ms ? stay_for_siblings(all, p) : nullptr;
  if (siblings == nullptr) return;
  siblings->credit_ms = std::min(siblings->credit_ms + cpu_ms, kMostCredit_ms);
  if (siblings->credit_ms == kMostCredit_ms) siblings->times = 0;
}

void note_lagging_visit(std::map<pid_t, Process>& all, Process& p, double work_ms, i64 now_ms) {
  constexpr double kDoneWhileLagging_ms = 200, kWorthRepeating_ms = 2'000;
  note_good_visit(all, p, static_cast<u64>(std::clamp(work_ms - kDoneWhileLagging_ms, 0.0, kWorthRepeating_ms)));
  if (work_ms >= kWorthRepeating_ms) {
    p.stay.times = 0;
    p.phases.forget_visits();
    p.paid_moves = p.moves - std::min(p.moves, 1U);
  }
  begin_stay(all, p, Stay::Reason::calls, now_ms);
}

void end_stay(std::map<pid_t, Process>& all, Process& p) {
  p.stay = {};
  if (const auto parent = all.find(p.parent_pid); parent != all.end()) parent->second.stays_of_children.erase(p.name);
}

Stay stay_of(const std::map<pid_t, Process>& all, const Process& p) {
  const Stay own = unless_outdated(p.stay, p);
  const auto parent = all.find(p.parent_pid);
  if (parent == all.end()) return own;
  const std::map<std::string, Stay>& stays = parent->second.stays_of_children;
  const auto found = stays.find(p.name);
  return found == stays.end() ? own : std::ranges::max(own, unless_outdated(found->second, p), {}, &Stay::until_ms);
}

}  // namespace omig
