// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/idle_deputies.h"

#include <algorithm>
#include <thread>
#include <utility>

namespace omig::host {

bool IdleDeputies::keep(IdleDeputy deputy) {
  constexpr size_t kMost = 64;
  const std::lock_guard lock(mutex_);
  if (is_closed_ || entries_.size() >= kMost || (!has_worker_ && !start_([this] { end_when_due(); }))) return false;
  has_worker_ = was_used_ = true;
  entries_.push_back({std::move(deputy), Clock::now()});
  ++count_;
  return true;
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

void IdleDeputies::close(bool is_process_gone) {
  const std::lock_guard lock(mutex_);
  is_closed_ = true;
  if (!is_process_gone) return;
  count_ -= entries_.size();
  entries_.clear();
}

void IdleDeputies::end_kept_before(Clock::time_point moment) {
  const std::lock_guard ending(ending_mutex_);
  std::list<Entry> due;
  {
    const std::lock_guard lock(mutex_);
    while (!entries_.empty() && entries_.front().since < moment) due.splice(due.end(), entries_, entries_.begin());
  }
  const u64 status = 0;
  for (const Entry& entry : due) entry.deputy.link->tell(wire::Type::exit_thread, bytes_of(status));
  for (const Entry& entry : due) entry.deputy.link->await_end(std::chrono::seconds(1));
  count_ -= due.size();
}

void IdleDeputies::end_when_due() {
  constexpr std::chrono::milliseconds kIdleFor{10};
  for (;;) {
    std::this_thread::sleep_for(kIdleFor);
    end_kept_before(Clock::now() - kIdleFor);
    const std::lock_guard lock(mutex_);
    has_worker_ = std::exchange(was_used_, false) || !entries_.empty();
    if (!has_worker_) return;
  }
}

}  // namespace omig::host
