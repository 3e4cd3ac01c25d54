// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/moves.h"

#include <unistd.h>

#include <algorithm>

#include "homed/migrate/job_order.h"
#include "homed/migrate/pauses.h"
#include "homed/process/allow.h"
#include "homed/process/reasons.h"
#include "homed/sched/scheduler.h"
#include "lib/cluster/refusal.h"
#include "lib/os/mounts.h"

namespace omig {

namespace {

constexpr i64 kBusyWait_ms = 10'000;
constexpr milliseconds kReachTarget{3'000};
constexpr i64 kBarAfterRefusal_ms = 20'000;  // doubled by each further one: what is refused for good costs a try each
constexpr u32 kMostDoublings = 8;
constexpr i64 kLongestBar_ms = 640'000;
constexpr i64 kBarAfterBusy_ms = 1'000;

MoveResult refused(std::string reason, ErrorCode code = ErrorCode::failed) {
  return {false, std::move(reason), "", Json::object(), code};
}

MoveResult arrived(std::string node) { return {true, "", std::move(node)}; }

MoveResult result_from(const Json& json) {
  MoveResult result;
  result.ok = field(json, "ok", false);
  result.reason = text_field(json, "reason");
  if (!result.ok && result.reason.empty()) result.reason = "refused without a reason";
  if (!result.ok) result.code = cluster::refusal_code(text_field(json, "code"), result.reason);
  for (const char* key :
       {"freeze_ms", "total_ms", "bytes", "ahead_ms", "files_ms", "ahead_bytes", "link_bytes", "memory_bytes"})
    if (json.contains(key)) result.figures[key] = json[key];
  result.anonymous_bytes = field<u64>(json, "anonymous_bytes", 0);
  result.mapped_files = field<u64>(json, "mapped_files", 0);
  return result;
}

Json move_order(i32 pid, const cluster::NodeEntry* target, const Json& ticket) {
  if (target == nullptr) return {{"op", "home"}, {"pid", pid}};
  return {{"op", "migrate"}, {"pid", pid}, {"to", target->endpoint.text()}, {"node", target->name}, {"ticket", ticket}};
}

Json ticket_request(const cluster::Refused& process, u64 rss_bytes) {
  return {{"op", "move"},          {"pid", process.pid},        {"home", process.home},
          {"uid", process.uid},    {"version", wire::kVersion}, {"oldest_version", wire::kOldest},
          {"rss_bytes", rss_bytes}};
}

Json offer_of(const cluster::MoveDecision& m, const std::string& home, const std::string& from) {
  return {{"op", "offer"},
          {"pid", m.pid},
          {"home", home},
          {"from", from},
          {"version", wire::kVersion},
          {"oldest_version", wire::kOldest},
          {"demand", m.demand},
          {"rss_bytes", m.rss_bytes},
          {"relief", std::min(m.relief, m.most_relief.value_or(m.relief))},
          {"penalty", m.penalty},
          {"usual_cpu_ms", m.usual_cpu_ms},
          {"own_cpu", m.own_cpu},
          {"lags", m.lags},
          {"work_ms", m.work_ms},
          {"urgent", m.urgent}};
}

// A node that answers, but not so that we could work together, is as good as down; then it is the answer that helps.
std::string why_down(const Daemon& d, const cluster::NodeEntry& node) {
  return fmt::format("node {} is down{}", node.name,
                     speaks_with_us(d, node) ? "" : " (" + d.problems.at(node.endpoint).text + ")");
}

Json depart_order(pid_t pid, const cluster::NodeEntry& target, cluster::Job job, const Daemon& d) {
  constexpr u32 kUsualProtect_s = 60;
  if ((d.settings.protect || target.protects_guests) && job.protect_s == 0) job.protect_s = kUsualProtect_s;
  const bool is_for_load = moves_for_load(d, {d.config.name, pid});
  return {{"pid", pid},
          {"to", target.endpoint.text()},
          {"node", target.name},
          {"home", d.config.name},
          {"job", cluster::text_of(job)},
          {"patience", d.settings.patience_s},
          {"multipath", d.settings.mptcp},
          {"cache", d.settings.cache},
          {"quota_free", devices_mounted_at(d.settings.quota_free)},
          {"for_load", is_for_load},
          {"expects_sharing", is_for_load && d.processes.has_program_shared(pid)},  // Moves by hand have no history.
          {"may_grow", d.memory.free_bytes / 4}};
}

// Marks a process as moving for as long as it lives.
class Moving {
 public:
  Moving(Daemon& d, VisitorKey key, MoveFor purpose, const cluster::Seen* target) : d_(d), key_(std::move(key)) {
    d_.moving[key_] = {purpose, target != nullptr ? target->entry.id : 0};
    d_.scan_timer.note_activity();
  }
  ~Moving() { d_.moving.erase(key_); }
  Moving(const Moving&) = delete;
  Moving& operator=(const Moving&) = delete;

 private:
  Daemon& d_;
  VisitorKey key_;
};

// Many obstacles pass, such as a lock on memory during a start. So a refusal that was cheap to get is soon tried again.
i64 bar_after_try_ms(const Daemon& d, const VisitorKey& key, const MoveResult& result) {
  constexpr i64 kSoonest_ms = 2'500, kTimesTheTry = 20;
  const auto move = d.moving.find(key);
  if (move == d.moving.end() || result.target_failed()) return kBarAfterRefusal_ms;
  return std::clamp(kTimesTheTry * (now_ms() - move->second.began_ms), kSoonest_ms, kBarAfterRefusal_ms);
}

u64 rss_bytes_of(pid_t pid) {
  const auto stat = read_stat(pid);
  return stat ? stat->rss_bytes : 0;
}

}  // namespace

bool MoveResult::busy() const {
  return !ok && (code == ErrorCode::busy || code == ErrorCode::in_vfork || code == ErrorCode::mappings_changed ||
                 code == ErrorCode::file_changed);
}

Json MoveResult::to_json() const {
  Json json = figures;
  json["ok"] = ok;
  if (ok) {
    json["node"] = node;
  } else {
    json["reason"] = reason;
    // The control socket documents only these codes (docs/reference/json.md).
    constexpr std::array kPublic{ErrorCode::no_process, ErrorCode::no_node, ErrorCode::node_down,
                                 ErrorCode::not_permitted};
    if (busy()) json["code"] = name_of(ErrorCode::busy);
    if (std::ranges::find(kPublic, code) != kPublic.end()) json["code"] = name_of(code);
  }
  return json;
}

awaitable<bool> Moves::wait_until_idle(VisitorKey key) {
  const i64 give_up_ms = now_ms() + kBusyWait_ms;
  asio::steady_timer timer(d_.io);
  // A small move takes a few milliseconds, and its program may be waiting to begin.
  for (int looks = 0; d_.moving.contains(key); ++looks) {
    if (now_ms() > give_up_ms) co_return false;
    co_await net::pause(timer, milliseconds(looks < 50 ? 1 : 20));
  }
  co_return true;
}

MoveResult Moves::reachable(const std::string& where) const {
  const cluster::Seen* target = d_.window.find(where);
  if (target == nullptr) return refused(unknown_node(where), ErrorCode::no_node);
  if (!target->alive(now_ms())) return refused(why_down(d_, target->entry), ErrorCode::node_down);
  if (!target->entry.versions.meet(wire::kSpoken))
    return refused(wire::version_mismatch(target->entry.name, target->entry.versions));
  return arrived(target->entry.name);
}

// A job names its node as its user did: by name or number.
bool Moves::lock_follows(cluster::Job& job, const std::string& node) const {
  const cluster::Seen* locked_to = d_.window.find(job.node);
  if (job.node.empty() || (locked_to != nullptr && locked_to->entry.name == node)) return false;
  return std::exchange(job.node, node) != node;
}

awaitable<MoveResult> Moves::migrate(i32 pid, std::string where, Asker asker) {
  where = node_meant_by(d_, where);
  const Process* process = d_.processes.look_at(pid, now_ms());
  const std::vector<VisitorKey> visits = d_.visitors.find(pid);
  if (process == nullptr && visits.empty()) {  // its announcement may stand in the queue behind this question
    asio::steady_timer timer(d_.io);
    co_await net::pause(timer, milliseconds(50));
    process = d_.processes.look_at(pid, now_ms());
  }
  if (process == nullptr && visits.empty()) {
    const VisitorKey unknown{d_.config.name, pid};
    auto reason = d_.onlooker.why_stays(pid);
    const auto stat = read_stat(pid);
    if (stat && !may_command(d_, unknown, asker)) reason = kNotYours;
    // One that is just dying has no memory left to tell whose it was.
    const bool over = !stat || stat->exiting || stat->state == 'Z' || stat->state == 'X';
    co_return refused(
        fmt::format(
            "process {}: {}", pid,
            reason.value_or(over ? "it has ended" : "it was not started under this homed; start it with omctl run")),
        ErrorCode::no_process);
  }
  if (process == nullptr && visits.size() > 1)
    co_return refused(
        fmt::format("process {}: several guests have this pid here; run the command on its home node", pid));
  const VisitorKey key = process != nullptr ? VisitorKey{d_.config.name, pid} : visits.front();
  if (!may_command(d_, key, asker))
    co_return refused(fmt::format("process {}: {}", pid, kNotYours), ErrorCode::not_permitted);
  const bool waits = d_.moving.contains(key);
  if (!co_await wait_until_idle(key))
    co_return refused(fmt::format("busy: process {} is being moved, try again", pid), ErrorCode::busy);
  const bool local = process != nullptr;
  if (waits) process = d_.processes.look_at(pid, now_ms());  // it may be another object, or have ended, by now
  if (local && process == nullptr) co_return refused(fmt::format("process {} has ended", pid), ErrorCode::no_process);

  if (where == "balance") {
    const auto better = best_place(d_, key);
    if (!better)
      co_return arrived(process != nullptr && process->where == Where::away ? process->node : d_.config.name);
    where = better->entry.name;
  }
  const bool self = is_this_node(d_, where);
  const cluster::Seen* const named = d_.window.find(where);
  const bool home = where == "home" || where == key.home || (process != nullptr && self) ||
                    (named != nullptr && named->entry.name == key.home);
  const cluster::Seen* target = nullptr;
  if (!home && !self) {
    MoveResult possible = reachable(where);
    if (!possible.ok) co_return possible;
    target = d_.window.find(where);
  }
  if (process != nullptr) {
    const bool was_away = process->where == Where::away;
    MoveResult result = co_await move_local(pid, process, target);
    // It has just left that host: by an exec, which happens at home, or by its end. A moment later that shows. Or its
    // child has left a vfork by an exec and runs already, while the word of that is still on its way to the guest.
    // In the middle of an exec a process has no engine, and no code from which it could be given one.
    const auto passes = [&](ErrorCode code, int tries) {
      if (code == ErrorCode::no_engine) return tries < 3;
      if (code != ErrorCode::busy) return code == ErrorCode::no_guest || code == ErrorCode::in_vfork;
      const Process* const now = was_away && tries == 0 ? d_.processes.look_at(pid, now_ms()) : nullptr;
      return now != nullptr && now->where == Where::home;  // It goes by way of home.
    };
    asio::steady_timer timer(d_.io);
    for (int i = 0; i < 25 && !result.ok && passes(result.code, i); ++i) {
      co_await net::pause(timer, milliseconds(20));
      co_await wait_until_idle(key);  // Somebody else may have begun a move meanwhile.
      target = home ? nullptr : d_.window.find(where);
      if (!home && target == nullptr) break;
      result = co_await move_local(pid, d_.processes.look_at(pid, now_ms()), target);
    }
    if (result.code == ErrorCode::no_guest)
      result = refused(fmt::format("busy: process {} is just starting or ending on its node, try again", pid),
                       ErrorCode::busy);
    // What is locked to a node and is sent to another one is locked there from now on.
    const auto moved = d_.processes.all().find(pid);
    if (result.ok && asker.pid != getpid() && moved != d_.processes.all().end() &&
        lock_follows(moved->second.job, result.node)) {
      d_.processes.store();
      co_await tell_job_to_host(d_, pid);
    }
    co_return result;
  }
  if (self) co_return arrived(d_.config.name);
  co_return co_await move_visitor(key, target);
}

awaitable<MoveResult> Moves::send_home(VisitorKey key) {
  MoveResult result;
  const bool idle = co_await wait_until_idle(key);
  if (!idle)
    result = refused(fmt::format("busy: process {} is being moved", key.pid), ErrorCode::busy);
  else if (key.home == d_.config.name)
    result = co_await move_local(key.pid, d_.processes.look_at(key.pid, now_ms()), nullptr);
  else
    result = co_await move_visitor(key, nullptr);
  co_return result;
}

awaitable<MoveResult> Moves::depart_to_borrow(pid_t pid, std::string node, std::vector<lending::Extent> borrowed) {
  const VisitorKey key{d_.config.name, pid};
  co_await wait_until_idle(key);
  cluster::Seen target;
  if (node == d_.config.name)
    target.entry = own_entry(d_);
  else if (MoveResult possible = reachable(node); !possible.ok)
    co_return possible;
  else
    target = *d_.window.find(node);
  const Process* const p = d_.processes.look_at(pid, now_ms());
  if (p != nullptr && p->where != Where::home) co_return refused("busy: it has just been moved", ErrorCode::busy);
  Json views = borrowed;
  const MoveFor purpose = d_.config.balance ? MoveFor::load : MoveFor::request;
  co_return co_await move_local(pid, p, &target, purpose, std::move(views));
}

awaitable<MoveResult> Moves::carry_out(VisitorKey key, cluster::Seen target, MoveFor purpose) {
  // If one that borrows memory came home, the others would lose it.
  const auto visitor = d_.visitors.all().find(key);
  const bool home = target.entry.name == key.home && (visitor == d_.visitors.all().end() || !visitor->second.borrows);
  MoveResult result = refused("it has ended", ErrorCode::no_process);
  if (key.home != d_.config.name)
    result = co_await move_visitor(key, home ? nullptr : &target, purpose);
  else if (const Process* const p = d_.processes.look_at(key.pid, now_ms()))
    result = co_await move_local(key.pid, p, &target, purpose);
  if (!result.ok && result.code != ErrorCode::node_down) release(key, target.entry.id);
  co_return result;
}

// A new offer replaces the old one in every release of omig, so this offers nothing.
void Moves::release(const VisitorKey& key, u32 target_id) {
  const auto send = [](Moves& moves, cluster::MoveDecision nothing, std::string home) -> awaitable<void> {
    co_await moves.reserve(nothing, std::move(home));
  };
  spawn(d_, "giving up a place", send(*this, {.pid = key.pid, .target_id = target_id, .urgent = true}, key.home));
}

awaitable<MoveResult> Moves::move_local(pid_t pid, const Process* p, const cluster::Seen* target, MoveFor purpose,
                                        Json borrowed) {
  const VisitorKey key{d_.config.name, pid};
  if (p == nullptr) co_return refused(fmt::format("process {} has ended", pid), ErrorCode::no_process);
  const std::string wanted = target == nullptr ? d_.config.name : target->entry.name;
  if (target == nullptr && p->where == Where::home) co_return arrived(wanted);
  if (target != nullptr && p->where == Where::away && p->node == wanted) co_return arrived(wanted);
  if (p->where == Where::departing || p->where == Where::returning || d_.moving.contains(key))
    co_return refused(fmt::format("busy: process {} is on its way, try again", pid), ErrorCode::busy);
  const Moving moving(d_, key, purpose, target);
  d_.hooks.move_began(key, p->where == Where::away ? p->node : d_.config.name, wanted);
  MoveResult result;
  u32 left_for = 0;  // what another node is told of that one is no news of ours
  if (p->where == Where::home) {
    const cluster::NodeEntry to = target->entry;
    left_for = to.id;
    const cluster::Job job = p->job;
    // The mover finds all other reasons, but it would wait for ever for a process whose memory does not answer.
    std::optional<std::string> reason;
    if (!p->answers) reason = d_.onlooker.why_stays(pid, {.held = job.held, .leave_others = true});
    if (!reason) reason = why_not_held(d_, *p);
    if (reason) {
      result = refused(fmt::format("process {}: {}", pid, *reason));
    } else {
      const u32 at_once = d_.on_their_way;
      result = co_await depart(pid, to, job, borrowed);
      measure(to.id, result, at_once);
      // Said while it was on its way: the host knows what was said before.
      p = d_.processes.look_at(pid, now_ms());
      if (p != nullptr && p->where == Where::away && p->job != job) {
        co_await tell_job_to_host(d_, pid);
        p = d_.processes.look_at(pid, now_ms());
      }
    }
  } else {
    const HostAddress host{p->host, p->token};
    const std::string host_node = p->node;
    const bool had_image = p->images != 0;
    if (target == nullptr) {
      d_.hooks.coming_home(pid);
      result = co_await command(host, key, nullptr, host_node);
    } else {
      const cluster::NodeEntry to = target->entry;
      result = co_await command(host, key, &to, host_node);
    }
    p = d_.processes.look_at(pid, now_ms());
    // Its host does not answer for a guest that has just come home by itself. One with an image at home may have lost
    // its node and some work instead, which must not pass for a move.
    if (!result.ok && !had_image && p != nullptr && p->where == Where::home)
      result = target == nullptr ? arrived(wanted) : refused("busy: it has just come home, try again", ErrorCode::busy);
  }
  // A process that is just ending makes its departure fail in many ways, whose reasons would mislead.
  // Pages that cannot be read any more look like a target that has broken off.
  if (!result.ok && left_for != 0 && result.code != ErrorCode::node_down)
    if (const auto stat = read_stat(pid); p == nullptr || !stat || stat->exiting)
      result = refused(fmt::format("process {} has ended", pid), ErrorCode::no_process);
  result = check_arrival(pid, p, wanted, std::move(result));
  note(key, result, left_for);
  co_return result;
}

// The order is first given without a ticket, which a mover that has kept its connection to the target does not need.
awaitable<MoveResult> Moves::depart(pid_t pid, cluster::NodeEntry target, cluster::Job job, Json borrowed) {
  std::optional<MoverUser> user = MoverUser::of(pid);
  if (!user) co_return refused(fmt::format("process {} has ended", pid), ErrorCode::no_process);
  const cluster::Refused who{d_.config.name, user->uid, pid};
  if (user->uses_homeds_rights()) user.reset();
  const u64 bytes = rss_bytes_of(pid);
  Json order = depart_order(pid, target, job, d_);
  if (target.checks_keyed_digests) order["digest_secret"] = d_.credentials.digest_secret(who.uid);
  allow_pauses(d_, pid, &order);
  if (!borrowed.is_null()) order["borrowed"] = std::move(borrowed);
  for (int tickets = 0;;) {
    const i64 ordered_ms = now_ms();
    const Expected<Json> answer = co_await d_.movers.ask(user, order, move_timeout(bytes));
    if (!answer) co_return refused(answer.error().message, answer.error().code);
    MoveResult result = result_from(*answer);
    // Hashing large files on a slow disk may outlast the first ticket.
    const bool has_expired = result.code == ErrorCode::node_down && now_ms() - ordered_ms > kTicketFor_ms / 2;
    if (result.code == ErrorCode::needs_root && user) {
      user.reset();
    } else if ((result.code == ErrorCode::needs_ticket && tickets == 0) || (has_expired && tickets == 1)) {
      ++tickets;
      const Json ticket = co_await admission(target, ticket_request(who, bytes), &result);
      if (ticket.is_null()) co_return result;
      order["ticket"] = ticket;
    } else {
      co_return result;
    }
  }
}

// Returns what its host says of a guest, or null.
awaitable<Json> Moves::listed_guest(HostAddress host, i32 pid) {
  constexpr milliseconds kLimit{5'000};
  const Json order = order_of("list", pid);
  const auto answer = co_await d_.callbacks.command(host, order, kLimit);
  const Json guests = answer ? answer->value("guests", Json::array()) : Json::array();
  for (const Json& guest : guests)
    if (field<i32>(guest, "pid", 0) == pid) co_return guest;
  co_return Json();
}

// A ticket of the target for one process, or null and the refusal.
awaitable<Json> Moves::admission(cluster::NodeEntry target, Json request, MoveResult* refusal) {
  std::string error;
  const auto answer = co_await d_.callers.ask(target.endpoint, std::move(request), kReachTarget, &error);
  if (answer && field(*answer, "ok", false) && answer->contains("ticket")) co_return answer->at("ticket");
  *refusal = answer ? result_from(*answer)
                    : refused(fmt::format("cannot reach {} at {}: {}", target.name, target.endpoint.text(), error),
                              ErrorCode::node_down);
  refusal->ok = false;
  co_return Json();
}

awaitable<MoveResult> Moves::command(const HostAddress& host, VisitorKey key, const cluster::NodeEntry* target,
                                     std::string host_node) {
  const i32 pid = key.pid;
  const HostAddress at = host;
  Json ticket;
  milliseconds limit = kHomecomingTimeout;
  if (target != nullptr) {
    const cluster::NodeEntry to = *target;
    MoveResult refusal;
    const Json guest = co_await listed_guest(at, pid);
    // Protection begins only at a departure.
    if (to.protects_guests && guest.is_object() && cluster::job_from(text_field(guest, "job")).protect_s == 0)
      co_return refused(to.name + " takes only protected guests; bring it home first", ErrorCode::unfit_for_program);
    const u64 bytes = field<u64>(guest, "rss_bytes", 0);
    cluster::Refused who = whose(d_, key);
    who.uid = field<u32>(guest, "uid", who.uid);
    limit = move_timeout(bytes);
    ticket = co_await admission(to, ticket_request(who, bytes), &refusal);
    if (ticket.is_null()) co_return refusal;
  }
  Json request = move_order(pid, target, ticket);
  if (const auto room = room_to_grow(d_, key, deadline_ms_)) request["may_grow"] = *room;
  const auto answer = co_await d_.callbacks.command(at, request, limit);
  // A host may be silent because its guest has just ended: a moment later that shows at home too.
  const bool is_home = key.home == d_.config.name;
  asio::steady_timer timer(d_.io);
  for (int i = 0; i < 25 && is_home && !answer; ++i) {
    if (d_.processes.look_at(pid, now_ms()) == nullptr)
      co_return refused(fmt::format("process {} has ended", pid), ErrorCode::no_process);
    co_await net::pause(timer, milliseconds(20));
  }
  if (!answer)
    co_return refused(
        fmt::format("the host of process {} on {} does not answer: check that homed runs there", pid, host_node));
  co_return result_from(*answer);
}

// The anchor is the truth about where a process is, whatever the mover says.
MoveResult Moves::check_arrival(pid_t pid, const Process* p, const std::string& node, MoveResult result) {
  if (!result.ok) return result;
  result.node = node;
  if (p == nullptr) return refused(fmt::format("process {} ended meanwhile", pid), ErrorCode::no_process);
  if (!p->has_anchor) return result;
  const std::string is_at = p->where == Where::away ? p->node : d_.config.name;
  if (is_at == node) return result;
  return refused(fmt::format("process {} is on {} instead", pid, is_at));
}

awaitable<MoveResult> Moves::move_visitor(VisitorKey key, const cluster::Seen* target, MoveFor purpose) {
  const auto it = d_.visitors.all().find(key);
  const HostAddress* host = it == d_.visitors.all().end() ? nullptr : d_.visitors.host_of(it->second.host_pid);
  if (host == nullptr)
    co_return refused(fmt::format("guest {} of {} is not here any more", key.pid, key.home), ErrorCode::no_process);
  const Moving moving(d_, key, purpose, target);
  const HostAddress at = *host;
  // `target` is in the window, which changes while we wait.
  const std::string wanted = target == nullptr ? key.home : target->entry.name;
  const u32 to_id = target != nullptr ? target->entry.id : id_of(key.home);
  d_.hooks.move_began(key, d_.config.name, wanted);
  const u32 at_once = d_.on_their_way;
  MoveResult result;
  if (target == nullptr) {
    result = co_await command(at, key, nullptr, d_.config.name);
  } else {
    const cluster::NodeEntry to = target->entry;
    result = co_await command(at, key, &to, d_.config.name);
  }
  if (result.ok) {
    measure(to_id, result, at_once);
    result.node = wanted;
  }
  // Until its host lists it again, should it come back.
  if (result.ok || result.code == ErrorCode::no_guest) d_.visitors.all().erase(key);
  note(key, result, to_id);
  co_return result;
}

u32 Moves::id_of(const std::string& node) const {
  const cluster::Seen* seen = d_.window.find(node);
  return seen == nullptr ? 0 : seen->entry.id;
}

// What went from here to that node, and how fast. Moves that leave at once share this node's link and CPUs.
void Moves::measure(u32 node, const MoveResult& result, u32 at_once) {
  if (!result.ok || node == 0 || node == d_.config.id) return;
  // With rounds, compression and kept pages, the time of a move depends on the size and not on what has travelled.
  const u64 resident = field<u64>(result.figures, "memory_bytes", field<u64>(result.figures, "bytes", 0));
  const u64 bytes = result.anonymous_bytes != 0 ? result.anonymous_bytes : resident;
  // Libraries travel once, and would make the link look slow for all later moves.
  const double ms = field<double>(result.figures, "total_ms", 0) - field<double>(result.figures, "files_ms", 0);
  d_.links.carried(node, bytes, ms / 1000 / std::max(at_once, 1U), now_ms());
}

void Moves::note_unfit(const VisitorKey& key, cluster::UnfitFor whom, u32 target) {
  const cluster::Seen* seen = d_.window.find(target);
  // A guest's processor is its home's.
  if (whom == cluster::UnfitFor::everyone && key.home != d_.config.name) whom = cluster::UnfitFor::user;
  if (seen != nullptr) d_.unfit.refused(seen->entry, whom, whose(d_, key), now_ms());
}

void Moves::note(VisitorKey key, const MoveResult& result, u32 target) {
  d_.hooks.move_ended(key, result);
  const cluster::UnfitFor unfit = cluster::unfit_for(result.code);
  const bool targets_own = unfit != cluster::UnfitFor::nobody;
  if (targets_own) note_unfit(key, unfit, target);
  const cluster::Seen* const tried = d_.window.find(target);
  const bool target_failed = tried != nullptr && result.target_failed();
  if (target_failed) d_.unfit.arrival_failed(tried->entry, whose(d_, key), now_ms());
  if (result.ok) d_.unfit.arrived(target);
  const auto apply = [&](auto& entry) {
    // A process that keeps changing its mappings would cost a try each second.
    const i64 busy_for_ms = entry.refusal.empty() ? kBarAfterBusy_ms : bar_after_try_ms(d_, key, result);
    entry.refusal = result.ok || result.code == ErrorCode::stopped ? "" : result.reason;  // A stop soon ends.
    if (targets_own) return;  // others may take it at once
    const i64 first_bar_ms =
        target_failed && entry.refusals == 0 ? kBarAfterBusy_ms : bar_after_try_ms(d_, key, result);
    const i64 refused_for_ms = std::min(first_bar_ms << std::min(entry.refusals, kMostDoublings), kLongestBar_ms);
    entry.barred_until_ms = result.ok ? 0 : now_ms() + (result.busy() ? busy_for_ms : refused_for_ms);
    entry.refusals = result.ok ? 0 : entry.refusals + (result.busy() ? 0 : 1);
  };
  if (key.home == d_.config.name) {
    const auto it = d_.processes.all().find(key.pid);
    if (it != d_.processes.all().end()) apply(it->second);
  } else if (const auto it = d_.visitors.all().find(key); it != d_.visitors.all().end()) {
    if (!result.ok && result.code == ErrorCode::stopped)
      it->second.is_stopped = true;  // Its host may not have listed that. A bar could outlast the guest's grace.
    else
      apply(it->second);
  }
  if (result.ok) {
    log("moved {} of {} to {} {}", key.pid, key.home, result.node, result.figures.dump());
  } else {
    log("not moved: {} of {}: {}", key.pid, key.home, result.reason);
  }
}

awaitable<std::optional<Json>> Moves::ask(u32 node_id, Json request) {
  const cluster::Seen* seen = d_.window.find(node_id);
  if (seen == nullptr) co_return std::nullopt;
  const Endpoint at = seen->entry.endpoint;
  constexpr milliseconds kReach{2'000};
  std::string error;
  auto answer = co_await d_.callers.ask(at, std::move(request), kReach, &error);
  if (!answer) d_.window.suspect(node_id);
  co_return answer;
}

awaitable<std::string> Moves::reserve(cluster::MoveDecision decision, std::string home_name) {
  const auto answer = co_await ask(decision.target_id, offer_of(decision, home_name, d_.config.name));
  if (!answer) co_return "the target does not answer";
  std::string now;
  if (const auto it = answer->find("entry"); it != answer->end()) {
    if (const auto entry = cluster::entry_from_json(*it)) {
      d_.window.merge(*entry, 0, now_ms());
      now = fmt::format(": {:.1f} threads on its {:.2f} CPUs, {} MiB free", entry->load(), entry->cpus,
                        entry->free_bytes >> 20);
    }
  }
  if (field(*answer, "ok", false)) co_return "";
  const VisitorKey key{home_name, decision.pid};
  cluster::UnfitFor whom = cluster::unfit_for(text_field(*answer, "code"), "");
  // A home that takes no guests: it may hide its load, or be too old to make a difference for its own. By what it says
  // we would choose it again at once.
  const cluster::Seen* target = d_.window.find(decision.target_id);
  if (target != nullptr && !target->entry.accepts) whom = cluster::UnfitFor::now;
  note_unfit(key, whom, decision.target_id);
  co_return "the target declined it" + (field(*answer, "balance", true) ? now : ": its setting balance is off");
}

}  // namespace omig
