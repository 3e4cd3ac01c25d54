// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/idle_deputies.h"

#include <algorithm>
#include <thread>
#include <tuple>
#include <utility>

namespace omig::host {

bool IdleDeputy::has_answered() const {
  wire::Frame reply;
  return is_spare() || link->link().peek(&reply, sizeof reply);
}

bool IdleDeputy::await_id() {
  if (is_spare()) return true;
  const std::optional<wire::Reply> reply = link->await_reply(id_seq);
  tid = HomeTid{reply ? static_cast<i32>(reply->ret) : 0};
  return tid.value > 0;
}

void end_deputies(std::span<const IdleDeputy> deputies) {
  const u64 status = 0;
  for (const IdleDeputy& deputy : deputies) deputy.link->tell(wire::Type::exit_thread, bytes_of(status));
  for (const IdleDeputy& deputy : deputies) {
    deputy.link->await_end(std::chrono::seconds(1));
    deputy.has_answered();  // This empties its socket, which would otherwise never be closed.
  }
}

bool IdleDeputies::keep(IdleDeputy deputy, std::optional<Clock::time_point> until) {
  constexpr size_t kMost = 64;
  const std::lock_guard lock(mutex_);
  if (is_closed_ || entries_.size() >= kMost || (!has_worker_ && !start_([this] { end_when_due(); }))) return false;
  has_worker_ = was_used_ = true;
  const bool is_link_free = deputy.is_spare();
  entries_.push_back({std::move(deputy), until.value_or(Clock::now() + idle_for_), is_link_free});
  ++count_;
  return true;
}

void IdleDeputies::keep_spares_until(u64 lineage, Clock::time_point until) {
  const std::lock_guard lock(mutex_);
  for (Entry& entry : entries_)
    if (entry.deputy.is_spare() && entry.deputy.lineage == lineage) entry.until = until;
}

void IdleDeputies::note_collected(HomeTid tid) {
  const std::lock_guard lock(mutex_);
  for (Entry& entry : entries_) entry.is_collected = entry.is_collected || entry.deputy.tid == tid;
}

bool IdleDeputies::has(u64 lineage) {
  const std::lock_guard lock(mutex_);
  return std::ranges::any_of(entries_, [&](const Entry& entry) { return entry.deputy.lineage == lineage; });
}

std::optional<IdleDeputy> IdleDeputies::take(u64 lineage, size_t enough) {
  const auto fits = [&](const Entry& entry) { return entry.deputy.lineage == lineage && entry.is_collected; };
  const auto is_ready = [&](const Entry& entry) { return fits(entry) && entry.deputy.has_answered(); };
  const std::lock_guard lock(mutex_);
  auto found = std::ranges::find_if(entries_, is_ready);
  if (found == entries_.end() && std::cmp_greater_equal(std::ranges::count_if(entries_, fits), enough))
    found = std::ranges::find_if(entries_, fits);
  if (found == entries_.end()) {
    if (lineage == expired_lineage_ && Clock::now() < expired_at_ + kLongestIdle) idle_for_ = kLongestIdle;
    return std::nullopt;
  }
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
      if (entry.until >= moment) return false;
      due.push_back(entry.deputy);
      if (moment == Clock::time_point::max())
        idle_for_ = kIdleFor;
      else if (!entry.deputy.is_spare())
        std::tie(expired_lineage_, expired_at_) = std::tie(entry.deputy.lineage, moment);
      return true;
    });
  }
  end_deputies(due);
  count_ -= due.size();
  // One that is cut off comes back for its order. Without its link it would open another and stay.
  const std::lock_guard lock(mutex_);
  for (IdleDeputy& deputy : due)
    if (deputy.is_spare()) left_.push_back({std::move(deputy)});
  left_.remove_if([](const Entry& entry) { return entry.deputy.link->link().is_over(); });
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
