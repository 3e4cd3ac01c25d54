// SPDX-License-Identifier: Apache-2.0
#include "homed/process/guest_limits.h"

#include <algorithm>
#include <set>

#include "homed/daemon.h"
#include "homed/migrate/moves.h"
#include "homed/process/foreign_guests.h"
#include "homed/sched/scheduler.h"

namespace omig {

namespace {

constexpr u32 kMostLeaving = 2;       // at a time, or all would take as long as all together
constexpr i64 kSustained_ms = 3'000;  // a burst of the owner's sends nobody away
constexpr u64 kBesides = 64u << 20;   // of memory, what a visit may have besides its guests'; and how far a wall moves
constexpr u64 kMostMoved = 1u << 30;  // a wall, all in all, while somebody behind it is on his way
constexpr i64 kSoonGone_ms = 30'000;  // who is on his way
constexpr double kAllClear = 0.8;     // of the limit, until guests may come again

std::string most(const Daemon& d, const char* limit, u32 allowed, const std::string& of) {
  return fmt::format("{} takes {} guest{}{} at most (omctl set {})", d.config.name, allowed, allowed == 1 ? "" : "s",
                     of, limit);
}

// Guests, counted as the limits count them.
class Census {
 public:
  void add(const std::string& home, uid_t uid) { ++all_, ++of_home_[home], ++of_user_[{home, uid}]; }

  // Why one more is too many; nothing: it is not.
  std::optional<std::string> no_place(const Daemon& d, const std::string& home, std::optional<uid_t> uid) {
    const Limits& limits = d.settings.limits;
    if (limits.guests != 0 && all_ >= limits.guests) return most(d, "guests", limits.guests, "");
    if (limits.guests_per_home != 0 && of_home_[home] >= limits.guests_per_home)
      return most(d, "guests_per_home", limits.guests_per_home, " of " + home);
    if (limits.guests_per_user != 0 && uid && of_user_[{home, *uid}] >= limits.guests_per_user)
      return most(d, "guests_per_user", limits.guests_per_user, fmt::format(" of user {} of {}", *uid, home));
    return std::nullopt;
  }

 private:
  u32 all_ = 0;
  std::map<std::string, u32> of_home_;
  std::map<std::pair<std::string, uid_t>, u32> of_user_;
};

// Guests are not only let in, they are also born here. Those that came last are too many: for each, why.
std::map<VisitorKey, std::string> too_many(const Daemon& d) {
  const Limits& limits = d.settings.limits;
  if (limits.guests == 0 && limits.guests_per_home == 0 && limits.guests_per_user == 0) return {};
  std::multimap<i64, const Visitor*> by_arrival;
  for (const auto& [key, v] : foreign_guests(d)) by_arrival.emplace(v.listed_ms - static_cast<i64>(v.since_ms), &v);
  Census staying;
  std::map<VisitorKey, std::string> found;
  for (const auto& [came_ms, v] : by_arrival) {
    if (auto why = staying.no_place(d, v->home, v->uid))
      found[{v->home, v->pid}] = std::move(*why);
    else
      staying.add(v->home, v->uid);
  }
  return found;
}

// What the cgroups say of a visit's memory.
struct Pressure {
  bool at_wall = false;
  std::optional<u64> burden_of_host;
};

// Why it has more memory than it may; nothing: it has not.
std::optional<std::string> too_large(const Daemon& d, const Visitor& v, const Pressure& pressure) {
  const u32 allowed_mb = d.settings.limits.guest_mb;
  if (allowed_mb == 0) return std::nullopt;
  if (v.rss_bytes >> 20 >= allowed_mb)
    return fmt::format("it has {} MiB, but only {} are allowed here (guest_mb)", v.rss_bytes >> 20, allowed_mb);
  if (pressure.at_wall)
    return fmt::format("it needs more than the {} MiB that are allowed here (guest_mb)", allowed_mb);
  if (const auto bytes = pressure.burden_of_host)
    return fmt::format("its files and calls take {} MiB, but only {} are allowed here (guest_mb)", *bytes >> 20,
                       allowed_mb);
  return std::nullopt;
}

}  // namespace

std::optional<std::string> limit_reached(const Daemon& d, const std::string& home, std::optional<uid_t> uid,
                                         u64 rss_bytes) {
  const Limits& limits = d.settings.limits;
  if (d.owner_needs_it)
    return fmt::format("{} takes no guests while its own users need the CPUs (omctl set owner_load)", d.config.name);
  if (limits.guest_mb != 0 && rss_bytes >> 20 >= limits.guest_mb)
    return fmt::format("{} takes no guest with more than {} MiB (omctl set guest_mb)", d.config.name, limits.guest_mb);
  Census here;
  for (const auto& [key, v] : foreign_guests(d)) here.add(key.home, v.uid);
  // Those that are just arriving as well, or several would be let in for the last place.
  for (const auto& [key, its] : d.visitors.just_arriving()) here.add(key.home, its);
  return here.no_place(d, home, uid);
}

Hold hold_of(const Limits& limits, size_t guests, size_t busy) {
  Hold hold;
  if (limits.guest_mb != 0) hold.bytes = (u64{limits.guest_mb} << 20) * (guests + 1) + kBesides;
  // A guest that sleeps gives its share to nobody.
  hold.cpu_percent = static_cast<u32>(limits.guest_cpu * std::max<size_t>(busy, 1));
  return hold;
}

// Whoever is at the wall cannot be stopped and sent home before it has what it waits for: while a guest is on its way
// the wall moves a little with every look.
void Warden::hold_guests() {
  constexpr double kBusyDemand = 0.1;
  constexpr u32 kOneCpu = 100;
  const Limits& limits = d_.settings.limits;
  if (limits.guest_mb == 0 && limits.guest_cpu == 0 && held_.empty()) return;
  struct Visit {
    size_t guests = 0, busy = 0;
    pid_t guest = 0;
    bool moving = false, has_just_begun_to_move = false;
  };
  std::map<pid_t, Visit> visits;
  for (const auto& [key, v] : d_.visitors.all()) {
    Visit& visit = visits[v.visit];
    ++visit.guests;
    visit.guest = v.local_pid;
    visit.busy += v.meter.demand() >= kBusyDemand ? 1 : 0;
    if (const auto move = d_.moving.find(key); move != d_.moving.end()) {
      visit.moving = true;
      visit.has_just_begun_to_move |= now_ms() - move->second.began_ms < kSoonGone_ms;
    }
  }
  std::erase_if(held_, [&](const auto& item) { return !visits.contains(item.first); });
  for (const auto& [host, visit] : visits) {
    Hold hold = hold_of(limits, visit.guests, visit.busy);
    // The work of a departure would take minutes with a small share.
    if (visit.has_just_begun_to_move && hold.cpu_percent != 0) hold.cpu_percent = std::max(hold.cpu_percent, kOneCpu);
    const auto before = held_.find(host);
    if (visit.moving && before != held_.end() && hold.bytes != 0)
      hold.bytes = std::min(before->second.bytes + kBesides, hold.bytes + kMostMoved);
    if (before != held_.end() && before->second == hold) continue;
    if (d_.groups.hold(visit.guest, hold)) held_[host] = hold;
  }
}

void Warden::watch_owner() {
  const u32 limit = d_.settings.limits.owner_load;
  if (limit == 0) {
    d_.owner_needs_it = false;
    return;
  }
  const double use = owner_use_.percent(d_);
  const bool other = d_.owner_needs_it ? use < kAllClear * limit : use >= limit;
  if (!other) changing_since_ms_ = 0;
  if (!other) return;
  const i64 now = now_ms();
  if (changing_since_ms_ == 0) changing_since_ms_ = now;
  if (now - changing_since_ms_ < kSustained_ms) return;
  changing_since_ms_ = 0;
  d_.owner_needs_it = !d_.owner_needs_it;
  log("owner_load: {:.0f}% of the CPUs used, guests not counted: {}", use,
      d_.owner_needs_it ? "guests go home" : "guests may come again");
}

void Warden::review() {
  watch_owner();
  hold_guests();
  send_away();
  end_overstays();
}

void Warden::send_away() {
  const Limits& limits = d_.settings.limits;
  // One whose home does not take it back must not keep the others here.
  const auto leaves = [&](const auto& m) {
    return m.first.home != d_.config.name && now_ms() - m.second.began_ms < kSoonGone_ms;
  };
  auto leaving = std::ranges::count_if(d_.moving, leaves);
  const auto surplus = too_many(d_);
  std::map<pid_t, Pressure> by_visit;
  for (auto& [key, v] : d_.visitors.all()) {
    if (key.home == d_.config.name && limits.guest_mb == 0) continue;  // Only that limit is held by the kernel.
    if (limits.guest_mb != 0 && !by_visit.contains(v.visit))
      by_visit[v.visit] = {d_.groups.at_wall(v.local_pid), d_.groups.burden_of_host(v.local_pid)};
    const Pressure& pressure = by_visit[v.visit];
    std::optional<std::string> why = too_large(d_, v, pressure);
    if (!why && surplus.contains(key)) why = surplus.at(key);
    if (!why && d_.owner_needs_it) why = "the node's own users need the CPUs (owner_load)";
    if (!why) {
      v.cpu_ms_at_notice.reset();
      continue;
    }
    d_.visitors.close_visit(v.visit);
    const bool barred = v.barred_until_ms > now_ms() && (!pressure.at_wall || v.refusals > 0);
    if (!d_.moving.contains(key) && !v.is_stopped) {  // A stopped guest cannot move.
      if (barred || leaving >= kMostLeaving) continue;
      ++leaving;
      if (!v.cpu_ms_at_notice) v.cpu_ms_at_notice = v.cpu_ms;  // The move looks at this.
      spawn(d_, "sending home by a limit", send_home(key, std::move(*why)));
    }
    if (!v.cpu_ms_at_notice) v.cpu_ms_at_notice = v.cpu_ms;
  }
}

void Warden::end_overstays() {
  const u64 grace_s = d_.settings.limits.grace;
  if (grace_s == 0) return;
  std::set<pid_t> visits;
  for (const auto& [key, v] : d_.visitors.all())
    if (v.cpu_ms_at_notice && v.cpu_ms > *v.cpu_ms_at_notice + 1000 * grace_s) visits.insert(v.visit);
  for (const pid_t visit : visits)
    for (const VisitorKey& key : d_.hooks.kill_visit(visit))
      log("process {} of {} was killed: it was told to go home, but kept computing for {} s (omctl set grace)", key.pid,
          key.home, grace_s);
}

awaitable<void> Warden::send_home(VisitorKey key, std::string reason) {
  cluster::MoveDecision decision;
  decision.pid = key.pid;
  if (const cluster::Seen* home = d_.window.find(key.home)) decision.target_id = home->entry.id;
  MoveRecord record = record_of(d_, decision, key, "limit", std::move(reason));
  const MoveResult result = co_await moves_.send_home(key);
  d_.history.add(concluded(std::move(record), result));
}

// What others were promised is not free; what was kept for this one is. Exact figures take dozens of files, so they
// are read only if those of a moment ago leave any doubt.
std::optional<std::string> lack_of_memory(Daemon& d, const VisitorKey& key, u64 rss_bytes) {
  constexpr u64 kVisitNeeds = 64 << 20;  // besides the program's memory: its host, page tables, room to breathe
  constexpr u64 kPlenty = 2ULL << 30;
  const auto without_promised = [&](u64 unused_bytes) {
    return unused_bytes - std::min(unused_bytes, d.visitors.reserved_bytes(now_ms(), key));
  };
  if (const u64 lately = without_promised(d.memory.free_bytes); lately > kPlenty && rss_bytes < lately / 8)
    return std::nullopt;
  d.visitors.note_received(descendants_rss_bytes);
  const u64 free_bytes = without_promised(memory_now().free_bytes);
  if (rss_bytes <= free_bytes && free_bytes - rss_bytes >= kVisitNeeds) return std::nullopt;
  return fmt::format("{} has not enough memory: {} MiB free, {} MiB needed", d.config.name, free_bytes >> 20,
                     (rss_bytes + kVisitNeeds) >> 20);
}

}  // namespace omig
