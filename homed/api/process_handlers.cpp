// SPDX-License-Identifier: Apache-2.0
#include "homed/api/process_handlers.h"

#include <map>
#include <utility>
#include <vector>

#include "homed/api/job.h"
#include "homed/migrate/commander.h"
#include "homed/process/allow.h"
#include "homed/process/bars.h"
#include "homed/process/foreign_guests.h"
#include "homed/process/ledger.h"
#include "homed/sched/scheduler.h"

namespace omig::api {

namespace {

using Listed = std::map<pid_t, Json>;  // What their hosts say of our processes that are away.

std::string where_name(Where where) {
  switch (where) {
    case Where::home: return "home";
    case Where::departing: return "departing";
    case Where::away: return "away";
    case Where::returning: return "returning";
  }
  return "unknown";
}

bool obeys(Daemon& d, pid_t pid, const Asker& asker) { return may_command(d, {d.config.name, pid}, asker); }

// The reason for a failed move, or for a return home, names files and addresses that /proc does not show to everybody.
// Only the process's user and the node's administrators may read it.
Json redacted_for(const Asker& asker, Json move) {
  if (may_administer(asker.uid) || field<uid_t>(move, "uid", kNoUser) == asker.uid) return move;
  if (move.contains("command")) move["command"] = without_arguments(text_field(move, "command"));
  if (!field(move, "ok", false)) move["outcome"] = kNotYours;
  if (text_field(move, "cause") == "home") move["reason"] = kNotYours;
  return move;
}

// A guest that has just arrived is not listed yet, so the hosts are asked before anybody is told that there is none.
awaitable<void> refresh_if_unknown(Daemon& d, pid_t pid) {
  if (d.processes.all().contains(pid)) co_return;
  if (!d.processes.examine(pid, now_ms()) && d.visitors.find(pid).empty()) co_await d.visitors.refresh();
}

// Asks the hosts of our processes, or of only one. A host that does not answer at once is left out.
awaitable<Listed> list_away(Daemon& d, pid_t only = 0) {
  constexpr milliseconds kHostTimeout{300};
  constexpr i64 kTotalTimeout_ms = 1'000;
  Listed known;
  std::map<Token, HostAddress> visits;
  for (const auto& [pid, p] : d.processes.all())
    if (p.where == Where::away && (only == 0 || pid == only)) visits[p.token] = {p.host, p.token};
  const i64 deadline_ms = now_ms() + kTotalTimeout_ms;
  Json request;
  request["op"] = "list";
  if (only != 0) request["pid"] = only;
  for (const auto& [token, address] : visits) {
    if (now_ms() > deadline_ms) break;
    const auto answer = co_await d.callbacks.command(address, request, kHostTimeout);
    if (!answer || !answer->contains("guests") || !(*answer)["guests"].is_array()) continue;
    for (const Json& guest : (*answer)["guests"])
      if (guest.is_object()) known[field<i32>(guest, "pid", 0)] = guest;
  }
  co_return known;
}

void tell_waits(Json& item, const Listed& away, pid_t pid) {
  if (!away.contains(pid)) return;
  const Json waits = away.at(pid).value("waits", Json());
  if (!waits.is_array()) return;
  item["cache_off"] = text_field(away.at(pid), "cache_off");
  item["direct_off"] = text_field(away.at(pid), "direct_off");
  item["direct_bytes"] = field<u64>(away.at(pid), "direct_bytes", 0);
  item["waits"] = Json::array();
  for (const Json& wait : waits)
    item["waits"].push_back({{"call", text_field(wait, "call")},
                             {"reason", text_field(wait, "reason")},
                             {"count", field<u64>(wait, "count", 0)}});
}

void tell_calls(Json& item, const Listed& away, pid_t pid) {
  if (!away.contains(pid)) return;
  for (const char* key : {"calls", "calls_local", "home_wait_ms"}) item[key] = field<u64>(away.at(pid), key, 0);
}

// The table keeps a process until the next scan.
bool has_ended(const Process& p) {
  const std::optional<ProcStat> stat = read_stat(p.pid);
  return !stat || stat->start_ticks != p.start_ticks || stat->state == 'Z' || stat->state == 'X';
}

// A host that is silent has used at least what it has last reported.
u64 last_known_cpu_ms(const Daemon& d, const Process& p) {
  return std::max(p.cpu_ms + ledger_cpu_ms(d.config.state_dir, p.pid), p.where == Where::away ? p.listed_cpu_ms : 0);
}

Json describe_processes(Daemon& d, const Listed& away, const Asker& asker) {
  Json list = Json::array();
  std::vector<pid_t> pids;
  for (const auto& [pid, p] : d.processes.all()) pids.push_back(pid);
  const std::vector<std::string> commands = d.onlooker.command_lines(pids);
  auto next_command = commands.begin();
  for (auto& [pid, p] : d.processes.all()) {
    const std::string& command = *next_command++;
    if ((command.empty() || command == "?") && has_ended(p)) continue;
    if (away.contains(pid)) p.listed_cpu_ms = field<u64>(away.at(pid), "all_cpu_ms", 0);
    Json item{{"pid", pid},
              {"where", where_name(p.where)},
              {"node", p.where == Where::away ? p.node : d.config.name},
              {"state", std::string(1, p.state)},
              {"uid", p.uid},
              {"threads", away.contains(pid) ? field<u32>(away.at(pid), "threads", p.threads) : p.threads},
              {"cpu_ms", away.contains(pid) ? p.listed_cpu_ms : last_known_cpu_ms(d, p)},
              {"rss_bytes", p.rss_bytes},
              {"demand", p.meter.demand()},
              {"moves", p.moves},
              {"images", p.images},
              {"moving", d.moving.contains({d.config.name, pid})},
              {"command", command.empty() ? "[" + p.name + "]" : command}};
    tell_job(item, p.job);
    tell_calls(item, away, pid);
    if (away.contains(pid)) {
      item["guest_rss_bytes"] = field<u64>(away.at(pid), "rss_bytes", 0);
      item["since_ms"] = field<u64>(away.at(pid), "since_ms", 0);
    }
    if (!p.refusal.empty() && obeys(d, pid, asker)) item["refusal"] = p.refusal;
    list.push_back(std::move(item));
  }
  return list;
}

Json describe_guests(Daemon& d) {
  Json guests = Json::array();
  for (const auto& [key, v] : foreign_guests(d)) {
    if (v.job.disclosure < cluster::kDiscloseNumber) continue;
    Json item{{"pid", v.pid},
              {"home", v.home},
              {"threads", v.threads},
              {"cpu_ms", v.cpu_ms},
              {"rss_bytes", v.rss_bytes},
              {"demand", v.meter.demand()},
              {"calls", v.calls},
              {"calls_local", v.calls_local},
              {"home_wait_ms", v.home_wait_ms},
              {"since_ms", v.since_ms},
              {"image_bytes", v.image_bytes},
              {"image_us", v.image_us},
              {"image_holds", v.image_holds},
              {"moving", d.moving.contains(key)},
              {"local_pid", v.local_pid},
              {"command", v.job.disclosure < cluster::kDiscloseAll ? "-" : v.command}};
    if (v.job.disclosure >= cluster::kDiscloseUser) item["uid"] = v.uid;
    tell_job(item, v.job);
    if (!v.refusal.empty()) item["refusal"] = v.refusal;
    guests.push_back(std::move(item));
  }
  return guests;
}

Json ps_answer(Daemon& d, const Listed& away, const Asker& asker) {
  return {{"ok", true},
          {"node", d.config.name},
          {"processes", describe_processes(d, away, asker)},
          {"guests", describe_guests(d)}};
}

Json where_answer(Daemon& d, pid_t pid) {
  if (const std::optional<Process> p = d.processes.examine(pid, now_ms())) {
    return {{"ok", true},
            {"pid", pid},
            {"where", where_name(p->where)},
            {"moves", p->moves},
            {"node", p->where == Where::away ? p->node : d.config.name}};
  }
  if (!d.visitors.find(pid).empty()) return {{"ok", true}, {"pid", pid}, {"where", "guest"}, {"node", d.config.name}};
  const std::string reason =
      d.onlooker.why_stays(pid).value_or("it was not started under this homed; start it with omctl run");
  return refuse(ErrorCode::no_process, fmt::format("process {}: {}", pid, reason));
}

Json obstacles_to_moving(Daemon& d, pid_t pid, const Asker& asker) {
  const std::optional<Process> p = d.processes.examine(pid, now_ms());
  const bool elsewhere = !p ? !d.visitors.find(pid).empty() : p->where == Where::away;
  // During a move, our own mover traces the process and tracks its writes. That is no obstacle.
  const bool moving = d.moving.contains({d.config.name, pid});
  auto reason = elsewhere ? std::nullopt : d.onlooker.why_stays(pid, {moving, p && p->job.held});
  if (!reason && !elsewhere && p) reason = why_not_held(d, *p);
  const bool foreign = read_stat(pid) && !obeys(d, pid, asker);
  if (!elsewhere && foreign) reason = kNotYours;
  if (!reason && !p && !elsewhere)
    reason = "it was not started under this homed; ask with the OMIG_DIR that it was started with";
  Json json{{"ok", true}, {"pid", pid}, {"can_move", !reason}, {"policy", d.config.policy->name}};
  if (reason) json["reason"] = *reason;
  if (p) tell_job(json, p->job);
  if (foreign) return json;
  if (p && !p->refusal.empty()) json["last_refusal"] = p->refusal;
  if (p && !p->came_home_for.empty()) {
    json["came_home_for"] = p->came_home_for;
    if (p->since_ms != 0) json["came_home_ms_ago"] = now_ms() - p->since_ms;
  }
  return json;
}

std::string summary_without_policy(Daemon& d, const Json& answer, const std::optional<Process>& process) {
  const i32 pid = field<i32>(answer, "pid", 0);
  if (!field(answer, "can_move", false))
    return fmt::format("Process {} cannot move: {}.", pid, text_field(answer, "reason"));
  if (process && process->where == Where::away)
    return fmt::format("Process {} can move; it runs on {}, which has not said why it stays there.", pid,
                       process->node);
  if (process && !d.processes.all().contains(pid))
    return fmt::format("Process {} can move, but only by `omctl migrate`: it was not started with `omctl run`.", pid);
  return fmt::format("Process {} can move.", pid);
}

Json explain_request(const std::string& home, i32 pid) { return {{"op", "explain"}, {"home", home}, {"pid", pid}}; }

// A node has nothing to say about a guest until its host has listed it, which takes up to a second.
awaitable<cluster::Explanation> ask_for_explanation(Daemon& d, Moves& moves, u32 node, pid_t pid) {
  constexpr i64 kListedWithin_ms = 1'500;
  const i64 deadline_ms = now_ms() + kListedWithin_ms;
  asio::steady_timer timer(d.io);
  cluster::Explanation told;
  for (;;) {
    const auto answer = co_await moves.ask(node, explain_request(d.config.name, pid));
    if (!answer || !field(*answer, "ok", false)) co_return told;
    told.summary = text_field(*answer, "summary");
    told.detail = text_field(*answer, "text");
    told.figures = answer->value("figures", Json());
    if (!told.detail.empty() || now_ms() > deadline_ms) co_return told;
    co_await net::pause(timer, milliseconds(100));
  }
}

}  // namespace

bool ProcessHandlers::is_foreign(pid_t pid, const Asker& asker) const {
  return !d_.processes.all().contains(pid) && d_.visitors.find(pid).empty() && read_stat(pid) && !obeys(d_, pid, asker);
}

awaitable<Json> ProcessHandlers::list(const Request& request) {
  const Listed away = co_await list_away(d_);
  co_await d_.visitors.list_arrivals();
  Json answer = ps_answer(d_, away, request.asker);
  co_await remote_.complete(answer, request);
  co_return answer;
}

awaitable<Json> ProcessHandlers::where(const Request& request) {
  co_await refresh_if_unknown(d_, request.pid());
  co_return where_answer(d_, request.pid());
}

awaitable<Json> ProcessHandlers::migrate(const Request& request) {
  co_await refresh_if_unknown(d_, request.pid());
  const MoveResult result = co_await moves_.migrate(request.pid(), text_field(request.body, "to"), request.asker);
  co_return result.to_json();
}

awaitable<Json> ProcessHandlers::move_log(const Request& request) {
  Json answer = co_await answer_log(d_.history, request.body, d_.config.name);
  for (Json& move : answer["moves"]) move = redacted_for(request.asker, std::move(move));
  co_return answer;
}

awaitable<Json> ProcessHandlers::why(const Request& request) {
  const pid_t pid = request.pid();
  const Asker& asker = request.asker;
  co_await refresh_if_unknown(d_, pid);
  // Reading the mappings of this process and of all others may take a second.
  const uid_t user = answerable_user(asker.pid, asker.uid);
  asio::steady_timer timer(d_.io);
  while (!may_administer(asker.uid) && why_rate_limit_.owes_ms(user, now_ms()) > 0)
    co_await net::pause(timer, milliseconds(why_rate_limit_.owes_ms(user, now_ms())));
  const i64 began_ms = now_ms();
  Json json = obstacles_to_moving(d_, pid, asker);
  why_rate_limit_.took(user, began_ms, now_ms());
  const Listed away = co_await list_away(d_, pid);
  tell_calls(json, away, pid);
  tell_waits(json, away, pid);
  const std::optional<Process> p = d_.processes.examine(pid, now_ms());
  const std::vector<VisitorKey> visits = d_.visitors.find(pid);
  if (!p && visits.empty() && !read_stat(pid)) co_return where_answer(d_, pid);  // It is a refusal.
  const VisitorKey key = !p && !visits.empty() ? visits.front() : VisitorKey{d_.config.name, pid};
  if (const auto guest = d_.visitors.all().find(key); guest != d_.visitors.all().end()) {
    tell_job(json, guest->second.job);
    json["calls"] = guest->second.calls;
    json["calls_local"] = guest->second.calls_local;
    json["home_wait_ms"] = guest->second.home_wait_ms;
  }
  cluster::Explanation told;
  if (p && p->where == Where::away && p->node != d_.config.name) {
    const cluster::Seen* there = d_.window.find(p->node);
    if (there != nullptr) told = co_await ask_for_explanation(d_, moves_, there->entry.id, pid);
  } else if (field(json, "can_move", false)) {
    told = explanation(d_, key);
  }
  if (!told.detail.empty()) json["decision"] = told.detail;
  if (told.figures.is_object()) json["figures"] = told.figures;
  json["summary"] = told.summary.empty() ? summary_without_policy(d_, json, p) : told.summary;
  if (away.contains(pid) && field(away.at(pid), "borrows", false)) {
    json["borrows_memory"] = true;
    json["summary"] = text_field(json, "summary") + " It borrows pages of the memory that it shares.";
  }
  const MoveRecord* last = d_.history.last_of(pid, key.home);
  if (last != nullptr) json["last_move"] = redacted_for(asker, to_json(*last));
  co_return json;
}

}  // namespace omig::api
