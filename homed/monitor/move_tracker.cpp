// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/move_tracker.h"

#include <algorithm>

#include "homed/sched/scheduler.h"

namespace omig::monitor {
namespace {

// Error codes are many and may grow, so the metric has a short list of its own.
const char* failure_reason(const MoveResult& result, bool target_answers) {
  if (result.busy()) return "busy";
  switch (result.code) {
    case ErrorCode::no_process:
    case ErrorCode::no_guest: return "ended";
    case ErrorCode::not_now: return "declined";
    case ErrorCode::unfit:
    case ErrorCode::unfit_for_user:
    case ErrorCode::unfit_for_program: return "unfit";
    default: return target_answers ? "other" : "unreachable";
  }
}

}  // namespace

// Every series exists from the start, because Prometheus sees no increase in a series' first sample.
MoveTracker::MoveTracker(Daemon& daemon, StayRecorder& recorder) : d_(daemon), recorder_(recorder) {
  for (const char* reason : {"request", "push", "start", "usher", "limit", "home"}) moves_[reason] = 0;
  for (const char* reason : {"busy", "ended", "declined", "unfit", "unreachable", "other"}) failures_[reason] = 0;
}

void MoveTracker::began(const VisitorKey& key, const std::string& from, const std::string& to) {
  // Most moves are over in milliseconds, and are spared the reading of the counters.
  constexpr u64 kSmallBytes = 16 << 20;
  Transfer transfer{from, to, now_ms()};
  if (const auto guest = d_.visitors.all().find(key); guest != d_.visitors.all().end())
    transfer.total_bytes = guest->second.rss_bytes;
  else if (const auto stat = from == d_.config.name ? read_stat(key.pid) : std::nullopt)
    transfer.total_bytes = stat->rss_bytes;
  if (transfers_.empty()) counters_.reset();
  if (transfer.total_bytes == 0 || transfer.total_bytes > kSmallBytes) share_traffic();
  transfers_[key] = std::move(transfer);
}

// The scheduler logs a move right after it has ended, and only that entry tells its cause. So the move is settled once
// the caller has returned.
void MoveTracker::ended(const VisitorKey& key, const MoveResult& result) {
  if (transfers_.size() > 1 && counters_) share_traffic();
  const auto transfer = transfers_.extract(key);
  if (!result.ok) {
    const cluster::Seen* const target = transfer ? d_.window.find(transfer.mapped().to) : nullptr;
    ++failures_[failure_reason(result, target == nullptr || within_reach(d_, *target, now_ms()))];
    return;
  }
  ended_.push_back({key, result, d_.history.last()});
  asio::post(d_.io, [this] { settle(); });
}

void MoveTracker::settle() {
  for (const auto& [key, result, log_position] : std::exchange(ended_, {})) {
    MoveCause cause{"request"};
    if (const MoveRecord* entry = d_.history.last_of(key.pid, key.home); entry != nullptr && entry->seq > log_position)
      cause = {entry->cause, entry->reason};
    ++moves_[cause.cause];
    moved_bytes_ += field<u64>(result.figures, "bytes", 0);
    if (result.figures.contains("freeze_ms")) {
      cause.freeze_ms = field(result.figures, "freeze_ms", 0.0);
      freeze_seconds_.observe(*cause.freeze_ms / 1000);
      duration_seconds_.observe(field(result.figures, "total_ms", 0.0) / 1000);
    }
    if (key.home == d_.config.name) recorder_.moved(key.pid, cause);
  }
}

// The memory of a move does not pass through homed. Its progress is estimated from the network interface, whose bytes
// are shared equally among the moves in each direction.
void MoveTracker::share_traffic() {
  const std::optional<InterfaceCounters> before = std::exchange(counters_, network_.read(d_.config.listen));
  if (!before || !counters_) return;
  const auto share = [&](std::string Transfer::* end, u64 now, u64 then) {
    const auto is_ours = [&](const auto& each) { return each.second.*end == d_.config.name; };
    const auto count = static_cast<u64>(std::ranges::count_if(transfers_, is_ours));
    for (auto& each : transfers_)
      if (is_ours(each)) each.second.done_bytes += (now - std::min(now, then)) / count;
  };
  share(&Transfer::from, counters_->transmitted_bytes, before->transmitted_bytes);
  share(&Transfer::to, counters_->received_bytes, before->received_bytes);
}

awaitable<void> MoveTracker::ask_size(VisitorKey key, HostAddress host) {
  constexpr milliseconds kTimeout{5'000};
  Json order;
  order["op"] = "list";
  order["pid"] = key.pid;
  const std::optional<Json> answer = co_await d_.callbacks.command(host, order, kTimeout);
  const auto transfer = transfers_.find(key);
  if (!answer || transfer == transfers_.end()) co_return;
  for (const Json& guest : answer->value("guests", Json::array()))
    if (field<i32>(guest, "pid", 0) == key.pid) transfer->second.total_bytes = field<u64>(guest, "rss_bytes", 0);
}

Json MoveTracker::answer_transfers() {
  std::erase_if(transfers_, [&](const auto& each) { return !d_.moving.contains(each.first); });
  if (!transfers_.empty()) share_traffic();
  Json list = Json::array();
  for (auto& [key, transfer] : transfers_) {
    if (key.home != d_.config.name) {
      const auto guest = d_.visitors.all().find(key);
      if (guest == d_.visitors.all().end() || guest->second.job.disclosure < cluster::kDiscloseNumber) continue;
    } else if (const auto own = d_.processes.all().find(key.pid); own != d_.processes.all().end() &&
                                                                  transfer.from != key.home &&
                                                                  !std::exchange(transfer.has_asked_host, true)) {
      spawn(d_, "asking a guest's size", ask_size(key, {own->second.host, own->second.token}));
    }
    Json item{{"pid", key.pid},
              {"home", key.home},
              {"from", transfer.from},
              {"to", transfer.to},
              {"elapsed_ms", now_ms() - transfer.began_ms}};
    if (transfer.total_bytes != 0) item["total_bytes"] = transfer.total_bytes;
    if (counters_ && (transfer.from == d_.config.name || transfer.to == d_.config.name))
      item["done_bytes"] = transfer.done_bytes;
    list.push_back(std::move(item));
  }
  return {{"ok", true}, {"node", d_.config.name}, {"transfers", std::move(list)}};
}

void MoveTracker::add_metrics(Metrics& metrics) const {
  metrics.counter("moves_total", "Moves that this node has ordered and completed, by what caused them.");
  for (const auto& [reason, count] : moves_) metrics.sample(count, {{"reason", reason}});
  metrics.counter("move_failures_total", "Moves that this node has begun and that did not happen, by why not.");
  for (const auto& [reason, count] : failures_) metrics.sample(count, {{"reason", reason}});
  metrics.gauge("moves_in_progress", "Moves that this node has ordered and that are under way.")
      .sample(d_.moving.size());
  metrics.counter("move_bytes_total", "Memory that the completed moves have sent.").sample(moved_bytes_);
  metrics.histogram("move_freeze_seconds", "How long a move has paused its process.", freeze_seconds_);
  metrics.histogram("move_duration_seconds", "How long a move has taken in all.", duration_seconds_);
}

}  // namespace omig::monitor
