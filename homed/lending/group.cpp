// SPDX-License-Identifier: Apache-2.0
#include "homed/lending/group.h"

namespace omig::lending {
namespace {

constexpr u64 kPositionsOfAFile = u64{1} << 56;

bool lies_in(Extent inner, Extent outer) {
  return inner.is_pages() && inner.start >= outer.start && inner.end <= outer.end;
}

}  // namespace

void Group::enlist(pid_t pid, std::vector<View> views) {
  for (const View& view : views)
    first_positions_.try_emplace({view.device, view.inode}, first_positions_.size() * kPositionsOfAFile);
  members_[pid] = std::move(views);
}

void Group::begin() {
  if (state_ == State::gathering) state_ = State::lending;
}

void Group::end() {
  if (is_ending()) return;
  state_ = State::ending;
  spawn(d_, "taking lent memory back", wind_up(shared_from_this()));
}

u64 Group::position_of(const View& view, u64 address) const {
  return first_positions_.at({view.device, view.inode}) + view.offset + (address - view.start);
}

// Returns as much of them as the view shows.
Extent Group::extent_of(const View& view, Positions positions) const {
  const u64 first = position_of(view, view.start);
  const Positions shown = positions & Positions(first, position_of(view, view.end));
  if (is_empty(shown)) return {};
  return {view.start + (shown.lower() - first), view.start + (shown.upper() - first)};
}

Grant Group::answer(pid_t pid, const Wish& wish) {
  if (state_ >= State::over) return {Grant::Kind::over};
  if (wish.mode == Mode::end) {
    ended_by_.insert(pid);
    end();
  }
  if (state_ != State::lending) return {};
  const bool is_known = wish.mode == Mode::read || wish.mode == Mode::write || wish.mode == Mode::at_home;
  for (const View& view : members_.at(pid))
    if (is_known && lies_in(wish.needed, wish.wanted) && lies_in(wish.wanted, {view.start, view.end}))
      return lend(pid, view, wish);
  end();  // Its host and this daemon disagree, and at home all is right without them.
  return {};
}

Grant Group::lend(pid_t pid, const View& view, const Wish& wish) {
  const Positions needed(position_of(view, wish.needed.start), position_of(view, wish.needed.end));
  const Positions wanted(position_of(view, wish.wanted.start), position_of(view, wish.wanted.end));
  if (coming_back_ && intersects(*coming_back_, wanted)) return {};
  if (pid == promised_to_) promised_until_ms_ = 0;
  const bool is_for_deputy = wish.mode == Mode::at_home;
  if (const auto at_home = directory_.at_home(needed.lower()); at_home && !is_for_deputy)
    return {Grant::Kind::at_home, extent_of(view, *at_home)};
  const auto around = [&](bool only_free) {
    return directory_.around(pid, wish.mode, needed.lower(), wanted, only_free);
  };
  if (directory_.in_the_way(pid, wish.mode, needed).empty()) {
    const Positions pages = is_for_deputy ? needed : around(true);
    directory_.grant(pid, wish.mode, pages);
    return {is_for_deputy ? Grant::Kind::at_home : Grant::Kind::lent, extent_of(view, pages), ++number_};
  }
  if (coming_back_ || now_ms() < promised_until_ms_) return {};
  coming_back_ = wish.streams && !is_for_deputy ? around(false) : needed;
  spawn(d_, "recalling lent memory", take_back(shared_from_this(), pid, wish.mode, *coming_back_));
  return {};
}

awaitable<void> Group::take_back([[maybe_unused]] std::shared_ptr<Group> self, pid_t pid, Mode mode, Positions pages) {
  constexpr i64 kPromisedForMs = 100;
  const std::vector<pid_t> holders = directory_.in_the_way(pid, mode, pages);
  for (const pid_t holder : holders) {
    const std::vector<View> views = members_.contains(holder) ? members_.at(holder) : std::vector<View>();
    for (const View& view : views) {
      const Recall recall{extent_of(view, pages), mode == Mode::read, ++number_};
      const Json order = recall.to_json(holder);
      if (recall.extent.is_pages()) co_await deliver(holder, order);
    }
  }
  directory_.grant(pid, mode, pages);
  coming_back_.reset();
  promised_to_ = pid;
  promised_until_ms_ = now_ms() + kPromisedForMs;
}

// Nobody may use the memory at home before everybody has given it back.
awaitable<void> Group::wind_up([[maybe_unused]] std::shared_ptr<Group> self) {
  const auto all = members_;
  const Recall last{kEverything, false, Recall::kLast};
  for (const auto& member : all) {
    const Json order = last.to_json(member.first);
    co_await deliver(member.first, order);
  }
  state_ = State::over;
  for (const auto& member : all) {
    const Json order = order_of("lending_over", member.first);
    co_await deliver(member.first, order);
  }
  asio::steady_timer timer(d_.io);
  while (coming_back_) co_await net::pause(timer, milliseconds(5));
  state_ = State::gone;
}

// A guest may be moving or cut off. What it has borrowed is given up only when it has ended or is at home.
awaitable<void> Group::deliver(pid_t pid, Json order) {
  constexpr milliseconds kLimit{30'000};
  constexpr milliseconds kLongestPause{250};
  asio::steady_timer timer(d_.io);
  for (milliseconds pause{1};; pause = std::min(2 * pause, kLongestPause)) {
    const Process* const process = members_.contains(pid) ? d_.processes.look_at(pid, now_ms(), false) : nullptr;
    if (process == nullptr || process->where == Where::home) co_return;
    const HostAddress host{process->host, process->token};
    const std::optional<Json> answer = co_await d_.callbacks.command(host, order, kLimit);
    if (answer && field(*answer, "ok", false)) co_return;
    co_await net::pause(timer, pause);
  }
}

}  // namespace omig::lending
