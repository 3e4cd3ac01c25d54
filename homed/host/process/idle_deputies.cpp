// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/idle_deputies.h"

#include <algorithm>
#include <thread>
#include <utility>

namespace omig::host {

void end_deputies(std::span<const IdleDeputy> deputies) {
  const u64 status = 0;
  for (const IdleDeputy& deputy : deputies) deputy.link->tell(wire::Type::exit_thread, bytes_of(status));
  for (const IdleDeputy& deputy : deputies) deputy.link->await_end(std::chrono::seconds(1));
}

bool IdleDeputies::keep(IdleDeputy deputy, Clock::time_point until) {
  constexpr size_t kMost = 64;
  const std::lock_guard lock(mutex_);
  if (is_closed_ || entries_.size() >= kMost || (!has_worker_ && !start_([this] { end_when_due(); }))) return false;
  has_worker_ = was_used_ = true;
  const bool is_id_free = deputy.is_spare;
  entries_.push_back({std::move(deputy), until, is_id_free});
  ++count_;
  return true;
}

void IdleDeputies::keep_spares_until(u64 lineage, Clock::time_point until) {
  const std::lock_guard lock(mutex_);
  for (Entry& entry : entries_)
    if (entry.deputy.is_spare && entry.deputy.lineage == lineage) entry.until = until;
}

void IdleDeputies::note_collected(HomeTid tid) {
  const std::lock_guard lock(mutex_);
  for (Entry& entry : entries_) entry.is_collected = entry.is_collected || entry.deputy.tid == tid;
  collected_.notify_all();
}

// A join returns a moment before the tracer hears of the thread's end.
std::optional<IdleDeputy> IdleDeputies::take(u64 lineage) {
  constexpr std::chrono::milliseconds kMoment{2};
  const auto fits = [&](const Entry& entry) { return entry.deputy.lineage == lineage; };
  const auto is_ready = [&](const Entry& entry) { return fits(entry) && entry.is_collected; };
  std::unique_lock lock(mutex_);
  collected_.wait_for(lock, kMoment,
                      [&] { return std::ranges::none_of(entries_, fits) || std::ranges::any_of(entries_, is_ready); });
  const auto found = std::ranges::find_if(entries_, is_ready);
  if (found == entries_.end()) return std::nullopt;
  IdleDeputy deputy = std::move(found->deputy);
  entries_.erase(found);
  --count_;
  return deputy;
}

// Each side raises its own count before it reads the other's.
std::optional<IdleDeputies::Making> IdleDeputies::begin_making() {
  ++count_;
  Making making{std::unique_lock(ending_mutex_), Counted(&count_)};
  return forbidding_calls_ == 0 ? std::optional(std::move(making)) : std::nullopt;
}

IdleDeputies::Counted IdleDeputies::forbid_making() {
  ++forbidding_calls_;
  return Counted(&forbidding_calls_);
}

void IdleDeputies::close(bool is_process_gone) {
  const std::lock_guard lock(mutex_);
  is_closed_ = true;
  if (!is_process_gone) return;
  count_ -= entries_.size();
  left_.splice(left_.end(), entries_);
}

void IdleDeputies::end_due_by(Clock::time_point moment) {
  const std::lock_guard ending(ending_mutex_);
  std::vector<IdleDeputy> due;
  {
    const std::lock_guard lock(mutex_);
    entries_.remove_if([&](const Entry& entry) {
      if (entry.until < moment) due.push_back(entry.deputy);
      return entry.until < moment;
    });
  }
  end_deputies(due);
  count_ -= due.size();
}

void IdleDeputies::end_when_due() {
  for (;;) {
    std::this_thread::sleep_for(kIdleFor);
    end_due_by(Clock::now());
    const std::lock_guard lock(mutex_);
    has_worker_ = std::exchange(was_used_, false) || !entries_.empty();
    if (!has_worker_) return;
  }
}

}  // namespace omig::host
