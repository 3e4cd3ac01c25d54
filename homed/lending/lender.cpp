// SPDX-License-Identifier: Apache-2.0
#include "homed/lending/lender.h"

#include "homed/cluster/admission.h"
#include "homed/lending/group.h"

namespace omig::lending {
namespace {

using State = Group::State;

constexpr milliseconds kLookEvery{5};
constexpr i64 kEnderRememberedMs = 10'000;
constexpr i64 kBarRememberedMs = 3'600'000;

std::vector<Extent> extents_of(const std::vector<View>& views) {
  std::vector<Extent> extents;
  extents.reserve(views.size());
  for (const View& view : views) extents.push_back({view.start, view.end});
  return extents;
}

}  // namespace

Lender::Lender(Daemon& daemon, Moves& moves) : d_(daemon), moves_(moves) {
  d_.hooks.borrow = [this](const Json& request) { return answer(d_.credentials.fingerprint(), request); };
  d_.peer_operations["borrow"] = [this](const Peer& peer, const Json& request) {
    return answer(peer.fingerprint, request);
  };
  d_.hooks.borrows = [this](pid_t pid) { return group_of(pid) != nullptr; };
  // The guest asks for this too, but it cannot while the homed of its node is down.
  d_.hooks.coming_home = [this](pid_t pid) {
    if (const GroupPtr group = group_of(pid)) group->end();
  };
}

Lender::GroupPtr Lender::group_of(pid_t pid) const {
  for (const Entry& entry : groups_)
    if (entry.group->state() != State::gone && entry.group->members().contains(pid)) return entry.group;
  return nullptr;
}

bool Lender::is_expected(pid_t pid) const {
  return std::ranges::any_of(groups_, [&](const Entry& entry) { return std::ranges::count(entry.expected, pid) != 0; });
}

// `asker` is the fingerprint of a node, which speaks only for a process that runs there.
Json Lender::answer(const std::string& asker, const Json& request) {
  const auto pid = field<pid_t>(request, "pid", 0);
  const auto is_there = [&](const Process* p) {
    return p != nullptr && p->uid == field<uid_t>(request, "uid", kNoUser) && is_guest_of(d_, *p, asker);
  };
  const auto known = d_.processes.all().find(pid);
  if (pid <= 0 || (!is_there(known == d_.processes.all().end() ? nullptr : &known->second) &&
                   !is_there(d_.processes.look_at(pid, now_ms(), false))))
    return refusal(fmt::format("process {} is no guest of that node", pid), ErrorCode::no_process);
  GroupPtr group = group_of(pid);
  if (!group) group = adopt_orphans(pid);
  return (group ? group->answer(pid, Wish::from_json(request)) : Grant{}).to_json();
}

std::optional<Users> Lender::users_of(pid_t pid) {
  const Answer text = d_.onlooker.ask(Question{Look::lendable, pid});
  return text ? std::optional(Users::from_text(*text)) : std::nullopt;
}

// An earlier homed has lent the pages, and who has which is not known. So all users give back everything.
Lender::GroupPtr Lender::adopt_orphans(pid_t pid) {
  std::optional<Users> users = users_of(pid);
  if (!users) return nullptr;
  auto group = std::make_shared<Group>(d_);
  users->views.try_emplace(pid);
  for (auto& [user, views] : users->views)
    if (const GroupPtr its = group_of(user); !its || its->is_ending()) group->enlist(user, std::move(views));
  groups_.push_back({group});
  group->end();
  return group;
}

void Lender::bar(const std::vector<View>& views, i64 first_ms) {
  constexpr u32 kMostDoublings = 7;
  for (const View& view : views) {
    Bar& bar = bars_[{view.device, view.inode}];
    bar.until_ms = now_ms() + (first_ms << std::min(bar.count++, kMostDoublings));
  }
}

// The scheduler keeps the process at home for 30 s or more, so nothing else would try again in time.
bool Lender::postpone_if_barred(pid_t pid, const std::string& node, const std::vector<View>& views) {
  constexpr i64 kLongestWaitMs = 10'000;
  i64 until_ms = 0;
  for (const View& view : views)
    if (const auto found = bars_.find({view.device, view.inode}); found != bars_.end())
      until_ms = std::max(until_ms, found->second.until_ms);
  if (until_ms <= now_ms()) return false;
  if (until_ms - now_ms() <= kLongestWaitMs) postponed_[pid] = {until_ms, node};
  return true;
}

// The other members of a group that has ended may be home before the one that has ended it. Only its return tells
// whether they have fought for their pages.
bool Lender::awaits_reason(const Process& user) const {
  constexpr i64 kLongestWayHomeMs = 2'000;
  const auto ended = enders_.find(user.pid);
  return ended != enders_.end() && now_ms() - ended->second < kLongestWayHomeMs &&
         (user.where == Where::away || user.left_for_sharing);
}

// The process has come home from `node` because it used shared memory too often.
void Lender::consider(pid_t pid, const std::string& node) {
  constexpr size_t kMostMembers = 1'024;
  constexpr i64 kBarAfterContentionMs = 30'000;
  const std::optional<Users> users = d_.settings.keeps_own_programs() ? std::nullopt : users_of(pid);
  if (!users || !users->views.contains(pid)) return;
  // If it did so even with borrowed pages, its users fight for them.
  if (enders_.erase(pid) != 0) return bar(users->views.at(pid), kBarAfterContentionMs);
  // The last member of a group may use the memory for a moment before it is sent home from this very node.
  if (users->views.size() == 1 && node == d_.config.name) return;
  if (!users->are_all_plain || users->views.size() > kMostMembers ||
      postpone_if_barred(pid, node, users->views.at(pid)))
    return;
  Entry entry{std::make_shared<Group>(d_)};
  std::map<pid_t, std::string> nodes, returned;
  for (const auto& [user, views] : users->views) {
    const Process* const process = d_.processes.look_at(user, now_ms());
    const GroupPtr its = group_of(user);
    if (process == nullptr || is_expected(user) || (its && !its->is_ending())) return;
    if (awaits_reason(*process)) {
      postponed_[pid] = {now_ms(), node};
      return;
    }
    if (process->where == Where::away)
      nodes[user] = process->node;
    else
      returned[user] = user == pid ? node : process->left_for_sharing.value_or("");
    entry.expected.push_back(user);
  }
  // The scheduler may have given a CPU to another user as soon as this one had left it.
  for (const auto& [user, left] : returned) {
    const cluster::Seen* const seen = left.empty() ? nullptr : d_.window.find(left);
    const auto there = std::ranges::count(nodes, left, &decltype(nodes)::value_type::second);
    nodes[user] = seen != nullptr && static_cast<double>(there) < seen->entry.cpus ? left : d_.config.name;
  }
  for (const pid_t user : entry.expected) d_.processes.all().at(user).is_being_gathered = true;
  groups_.push_back(entry);
  spawn(d_, "gathering the users of shared memory", gather(entry.group, pid, *users, std::move(nodes)));
}

awaitable<void> Lender::gather(GroupPtr group, pid_t first, Users users, std::map<pid_t, std::string> nodes) {
  constexpr i64 kBarAfterFailureMs = 2'000;
  constexpr long kMostAtOnce = 8;
  const auto progress = std::make_shared<Progress>();  // Each user that is on its way holds it.
  asio::steady_timer timer(d_.io);
  for (const auto& user : users.views) {
    while (progress.use_count() > kMostAtOnce) co_await net::pause(timer, kLookEvery);
    if (!progress->problem.empty()) break;
    spawn(d_, "making a borrower", send_out(group, user.first, user.second, nodes.at(user.first), progress));
  }
  while (progress.use_count() > 1) co_await net::pause(timer, kLookEvery);
  std::string problem = progress->problem;
  // A process that forks and ends during one search hides its child from it.
  for (int search = 0; search < 2 && problem.empty(); ++search)
    if (!are_all_members(*group, first)) problem = "its users have changed meanwhile";
  const auto entry = std::ranges::find(groups_, group, &Entry::group);
  for (const pid_t pid : std::exchange(entry->expected, {})) {
    const auto found = d_.processes.all().find(pid);
    if (found == d_.processes.all().end()) continue;
    found->second.is_being_gathered = false;
    found->second.left_for_sharing.reset();
    found->second.moves_when_gathered = found->second.moves;
    if (problem.empty()) end_stay(d_.processes.all(), found->second);
  }
  if (problem.empty()) {
    log("the shared memory of {} is lent to its {} users", first, group->members().size());
    entry->began_ms = entry->spread_ms = now_ms();
    group->begin();
  } else {
    log("the shared memory of {} is not lent: {}", first, problem);
    bar(users.views.at(first), kBarAfterFailureMs);
    postpone_if_barred(first, nodes.at(first), users.views.at(first));
    group->end();
  }
}

// Only an arrival makes a guest one that asks before it uses the memory. So it comes home, and leaves again for `node`.
awaitable<void> Lender::send_out(GroupPtr group, pid_t pid, std::vector<View> views, std::string node,
                                 std::shared_ptr<Progress> progress) {
  const VisitorKey key{d_.config.name, pid};
  // It may be on its way home by itself, for the same reason as the first.
  MoveResult result = co_await moves_.migrate(pid, "home", ourselves());
  // The orders of an earlier group must not reach a member of this one.
  asio::steady_timer timer(d_.io);
  while (result.ok && group_of(pid)) co_await net::pause(timer, kLookEvery);
  if (result.ok && !group->is_ending()) {
    const std::vector<Extent> borrowed = extents_of(views);
    group->enlist(pid, std::move(views));
    enders_.erase(pid);
    result = co_await moves_.depart_to_borrow(pid, node, borrowed);
    if (!result.ok && node != key.home) result = co_await moves_.depart_to_borrow(pid, key.home, borrowed);
  }
  if (!result.ok && result.code != ErrorCode::no_process)
    progress->problem = fmt::format("process {}: {}", pid, result.reason);
}

bool Lender::are_all_members(const Group& group, pid_t first) {
  const std::optional<Users> users = users_of(first);
  const auto is_member = [&](const auto& user) {
    const auto member = group.members().find(user.first);
    const Process* const process = d_.processes.look_at(user.first, now_ms(), false);
    return member != group.members().end() && member->second == user.second && process != nullptr &&
           process->where == Where::away;
  };
  return !group.is_ending() && users && users->are_all_plain && users->views.contains(first) &&
         std::ranges::all_of(users->views, is_member);
}

// Guests that all run on this node are better off as ordinary processes.
void Lender::review(Entry& entry) {
  constexpr i64 kUselessAfterMs = 5'000;
  Group& group = *entry.group;
  if (group.is_ending()) {
    // A program that forks all the time would otherwise spend its time fetching the same pages.
    constexpr i64 kWorthItMs = 3'000;
    const i64 lent_ms = std::exchange(entry.began_ms, 0);
    if (lent_ms != 0 && now_ms() - lent_ms < kWorthItMs && !group.ended_by().empty() && !group.members().empty())
      bar(group.members().begin()->second, kWorthItMs);
  }
  if (group.state() != State::lending) return;
  const i64 began_ms = now_ms();
  for (const auto& [pid, views] : std::map(group.members())) {
    const auto found = d_.processes.all().find(pid);
    if (found == d_.processes.all().end() || found->second.where == Where::home)
      group.remove(pid);
    else if (found->second.node != d_.config.name)
      entry.spread_ms = now_ms();
  }
  if ((group.members().size() <= 1 && entry.spread_ms < began_ms) || now_ms() - entry.spread_ms > kUselessAfterMs)
    group.end();
}

awaitable<void> Lender::bring_home(pid_t pid) {
  const VisitorKey key{d_.config.name, pid};
  co_await moves_.send_home(key);
}

void Lender::review() {
  for (Entry& entry : groups_) {
    review(entry);
    for (const pid_t pid : entry.group->ended_by()) enders_[pid] = now_ms();
  }
  std::erase_if(groups_, [](const Entry& each) { return each.group->state() == State::gone && each.expected.empty(); });
  std::erase_if(enders_, [](const auto& each) { return now_ms() - each.second > kEnderRememberedMs; });
  std::erase_if(bars_, [](const auto& each) { return now_ms() - each.second.until_ms > kBarRememberedMs; });
  const i64 began_ms = now_ms();
  std::vector<pid_t> returned, left_over;
  for (auto& [pid, p] : d_.processes.all()) {
    if (p.is_being_gathered) continue;
    if (const auto due = postponed_.find(pid); due != postponed_.end() && due->second.until_ms <= began_ms)
      if (p.where == Where::home) p.left_for_sharing = due->second.node;
    if (p.where == Where::home && p.left_for_sharing) returned.push_back(pid);
    if (p.where != Where::away || p.node != d_.config.name || now_ms() < p.barred_until_ms) continue;
    const GroupPtr group = group_of(pid);
    if (!group && !d_.moving.contains({d_.config.name, pid})) left_over.push_back(pid);
  }
  std::erase_if(postponed_, [&](const auto& each) { return each.second.until_ms <= began_ms; });
  // This begins at once, and erases a process that has ended since the scan.
  for (const pid_t pid : left_over) spawn(d_, "ending a visit at home", bring_home(pid));
  std::partition(returned.begin(), returned.end(), [&](pid_t pid) { return enders_.contains(pid); });
  for (const pid_t pid : returned)
    if (const auto found = d_.processes.all().find(pid); found != d_.processes.all().end())
      if (!found->second.is_being_gathered)
        consider(pid, std::exchange(found->second.left_for_sharing, {}).value_or(""));
}

}  // namespace omig::lending
