// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/emptying.h"

#include <algorithm>
#include <set>

#include "homed/migrate/moves.h"
#include "homed/migrate/stopped_guests.h"
#include "homed/process/foreign_guests.h"

namespace omig {

awaitable<bool> Listener::tell(Json progress) {
  if (!send_ || progress == told_) co_return true;
  told_ = progress;
  co_return co_await send_(progress);
}

namespace {

constexpr size_t kAtOnce = 8;
constexpr int kTries = 20;          // at one that is busy, kAgain apart
constexpr int kTriesIfRefused = 3;  // else: what it has left by an exec meanwhile is not its home yet
constexpr milliseconds kAgain{250};
constexpr milliseconds kLook{20};

struct Emptying {
  Emptied what;
  StoppedGuests stopped;
  bool has_left_stopped = false;
  std::vector<VisitorKey> waiting;
  std::set<VisitorKey> taken;  // by who works
  std::map<std::string, size_t> working_with;  // This counts those by the other node.
  std::map<VisitorKey, std::string> failed;
  std::vector<VisitorKey> ended;
  size_t moved = 0, working = 0;
};

// One that is on its way here was agreed to before: it is let in, and out again. So is an own one that is just leaving.
bool somebody_is_under_way(Daemon& d, Emptied what) {
  if (what == Emptied::guests) return d.visitors.arriving();
  return std::ranges::any_of(d.moving, [&](const auto& each) { return each.first.home == d.config.name; });
}

std::vector<VisitorKey> to_move(Daemon& d, const Emptying& all) {
  std::vector<VisitorKey> keys;
  const auto add = [&](const VisitorKey& key) {
    if (!all.failed.contains(key) && !all.taken.contains(key)) keys.push_back(key);
  };
  if (all.what == Emptied::own) {
    for (const auto& [pid, p] : d.processes.all())
      if (p.where != Where::home) add({d.config.name, pid});
  } else {
    for (const auto& [key, v] : foreign_guests(d)) add(key);
  }
  return keys;
}

bool is_there(Daemon& d, Emptied what, const VisitorKey& key) {
  if (what == Emptied::guests) return d.visitors.all().contains(key);
  const Process* p = d.processes.look_at(key.pid, now_ms());
  return p != nullptr && p->where != Where::home;
}

std::string other_node(Daemon& d, Emptied what, const VisitorKey& key) {
  if (what == Emptied::guests) return key.home;
  const auto process = d.processes.all().find(key.pid);
  return process != d.processes.all().end() ? process->second.node : "";
}

// The processes of a node that is silent would otherwise take all workers.
VisitorKey take_next(Daemon& d, Emptying& all) {
  const auto rivals = [&](const VisitorKey& key) { return all.working_with[other_node(d, all.what, key)]; };
  const auto next = std::prev(std::ranges::min_element(all.waiting.rbegin(), all.waiting.rend(), {}, rivals).base());
  VisitorKey key = std::move(*next);
  all.waiting.erase(next);
  return key;
}

awaitable<void> work(Daemon& d, Moves& moves, std::shared_ptr<Emptying> all) {
  asio::steady_timer timer(d.io);
  while (!all->waiting.empty()) {
    const VisitorKey key = take_next(d, *all);
    const std::string node = other_node(d, all->what, key);
    ++all->working_with[node];
    all->taken.insert(key);
    MoveResult result;
    bool is_recalled = false;
    for (int tries = 0; tries < kTries; ++tries) {
      if (tries > 0) co_await net::pause(timer, kAgain);
      result = co_await moves.send_home(key);
      if (result.ok || !is_there(d, all->what, key)) break;
      if (result.code == ErrorCode::stopped && all->stopped == StoppedGuests::go)
        is_recalled |= co_await ask_home_to_continue(d, moves, key);
      if (!result.busy() && !is_recalled && tries + 1 >= kTriesIfRefused) break;
    }
    all->has_left_stopped |= !result.ok && result.code == ErrorCode::stopped;
    if (result.ok || (is_recalled && !is_there(d, all->what, key)))
      ++all->moved;
    else if (is_there(d, all->what, key))
      all->failed[key] = result.reason;
    all->taken.erase(key);
    --all->working_with[node];
  }
  --all->working;
}

void end_all_visits(Daemon& d, Emptying& all) {
  for (const pid_t visit : d.visitors.foreign_visits()) {
    for (const VisitorKey& key : d.hooks.kill_visit(visit)) {
      log("process {} of {} was killed: it did not go home in time (omctl expel --kill-after)", key.pid, key.home);
      all.ended.push_back(key);
    }
  }
}

Json progress_of(const Emptying& all, bool time_is_up) {
  return {{"progress", {{"moved", all.moved}, {"left", all.waiting.size() + all.working}, {"ending", time_is_up}}}};
}

Json result_of(const Emptying& all) {
  Json failed = Json::array();
  for (const auto& [key, reason] : all.failed)
    failed.push_back({{"pid", key.pid}, {"home", key.home}, {"reason", reason}});
  Json ended = Json::array();
  for (const VisitorKey& key : all.ended) ended.push_back({{"pid", key.pid}, {"home", key.home}});
  Json answer = {{"ok", all.failed.empty()}, {"moved", all.moved}, {"failed", failed}, {"ended", ended}};
  if (!all.failed.empty()) {
    const auto& [key, reason] = *all.failed.begin();
    const char* const cure =
        all.what != Emptied::guests ? ""
        : all.has_left_stopped && all.stopped == StoppedGuests::stay
            ? " (omctl expel --include-stopped sends such guests home, and --kill-after SECONDS kills those that stay)"
            : " (omctl expel --kill-after SECONDS kills the guests that stay)";
    answer["reason"] = fmt::format("{} of {} could not be moved; process {} of {}: {}{}", all.failed.size(),
                                   all.failed.size() + all.moved, key.pid, key.home, reason, cure);
  }
  return answer;
}

}  // namespace

awaitable<Json> empty(Daemon& d, Moves& moves, Listener& listener, Emptied what,
                      std::optional<std::chrono::seconds> kill_after, StoppedGuests stopped) {
  const auto all = std::make_shared<Emptying>();
  all->what = what;
  all->stopped = stopped;
  asio::steady_timer timer(d.io);
  const i64 began_ms = now_ms();
  if (kill_after) moves.set_deadline(began_ms + milliseconds(*kill_after).count());
  const std::shared_ptr<void> deadline(nullptr, [&moves, kill_after](void*) {
    if (kill_after) moves.set_deadline(std::nullopt);
  });
  const bool& is_closed = what == Emptied::own ? d.settings.lstay : d.settings.block;
  const bool was_closed = is_closed;
  bool time_is_up = false;
  const auto why_unsure = [&] {
    return what == Emptied::guests && !kill_after ? d.visitors.why_list_is_incomplete() : "";
  };
  for (bool was_unsure = false;;) {
    // Who is to be ended is tried again and again, also while others take long.
    if (kill_after) all->failed.clear();
    if (all->working == 0 && what == Emptied::guests) {
      co_await d.visitors.refresh();
      std::erase_if(all->failed, [&](const auto& each) { return !is_there(d, what, each.first); });  // gone by itself
    }
    if (all->working == 0 || kill_after) all->waiting = to_move(d, *all);
    // A host that is silent has guests all the same.
    const bool hosts_to_end = kill_after && !time_is_up && !d.visitors.foreign_visits().empty();
    // An answer may have crossed the end of a visit, so a host gets a second question.
    if (all->working == 0 && all->waiting.empty() && !somebody_is_under_way(d, what) && !hosts_to_end &&
        (why_unsure().empty() || std::exchange(was_unsure, true)))
      break;
    // Who never goes must not keep others from their turn until it is too late.
    const bool hurry = kill_after && milliseconds(2 * (now_ms() - began_ms)) >= *kill_after;
    for (size_t left = all->waiting.size(); left > 0 && (hurry || all->working < kAtOnce); --left) {
      ++all->working;
      spawn(d, what == Emptied::own ? "bringing" : "expelling", work(d, moves, all));
    }
    if (what == Emptied::guests)
      for (const pid_t visit : d.visitors.foreign_visits()) d.visitors.close_visit(visit);
    co_await net::pause(timer, kLook);
    // That is news, and so a client that has thought better of it is missed before anybody is ended.
    time_is_up = kill_after && milliseconds(now_ms() - began_ms) >= *kill_after;
    if (!co_await listener.tell(progress_of(*all, time_is_up))) co_return refusal("the command was interrupted");
    if (was_closed && !is_closed) {
      all->waiting.clear();
      co_return refusal(fmt::format("cancelled after {} moves, because {} was turned off meanwhile (omctl resume)",
                                    all->moved, what == Emptied::own ? "lstay" : "block"));
    }
    if (time_is_up) end_all_visits(d, *all);
  }
  log("{}: {} moved, {} could not be", what == Emptied::own ? "bring" : "expel", all->moved, all->failed.size());
  Json result = result_of(*all);
  if (const std::string hidden = why_unsure(); !hidden.empty() && all->failed.empty())
    result.update(refusal(hidden + " (see omctl status; omctl expel --kill-after SECONDS kills them)"));
  co_return result;
}

}  // namespace omig
