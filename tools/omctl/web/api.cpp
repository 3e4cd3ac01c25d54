// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/web/api.h"

#include <fmt/format.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <cstring>
#include <set>

#include "lib/base/error.h"
#include "lib/base/paths.h"
#include "tools/omctl/cmd/jobs.h"
#include "tools/omctl/user_name.h"

namespace omig::web {
namespace {

constexpr milliseconds kQueryTimeout{10'000};

bool is_ok(const Json& answer) { return field(answer, "ok", false); }

// One connection, on which a failure to reach homed is an answer like any other refusal.
class Homed {
 public:
  Homed() : client_(Client::connect(&error_)) {}

  Json ask(const Json& request, milliseconds timeout = kQueryTimeout) {
    const std::string dir = default_state_dir();
    if (!client_ && error_ == ENOTCONN) return refusal(fmt::format("homed is not running at {}", dir), "no homed");
    if (!client_)
      return refusal(fmt::format("cannot connect to homed at {}: {}", dir, std::strerror(error_)), "no homed");
    if (std::optional<Json> answer = client_->ask(request, timeout)) return std::move(*answer);
    // A late answer must not be taken for that of the next request.
    error_ = client_->error();
    client_.reset();
    return refusal(fmt::format("homed at {} does not answer; see its homed.log", dir), "no homed");
  }

  // The page greys out what homed would refuse anyway.
  bool obeys_us() const {
    ucred peer{};
    socklen_t length = sizeof peer;
    return client_ && getsockopt(client_->fd(), SOL_SOCKET, SO_PEERCRED, &peer, &length) == 0 &&
           (geteuid() == 0 || geteuid() == peer.uid);
  }

 private:
  int error_ = 0;
  std::optional<Client> client_;
};

Json only(const Json& object, std::initializer_list<const char*> keys) {
  Json chosen = Json::object();
  for (const char* key : keys)
    if (object.contains(key)) chosen[key] = object[key];
  return chosen;
}

// A guest's uid belongs to its home, so only the users of this node's own processes get names.
Json user_names(const Json& processes) {
  std::set<uid_t> uids{geteuid()};
  for (const Json& process : processes) uids.insert(field<uid_t>(process, "uid", 0));
  Json names = Json::object();
  for (const uid_t uid : uids) names[std::to_string(uid)] = user_name(uid);
  return names;
}

Json call_state(const Json&) {
  constexpr u32 kRecentStays = 60;
  Homed homed;
  Json state = homed.ask({{"op", "nodes"}});
  if (!is_ok(state)) return state;
  for (Json& node : state["nodes"])
    node = only(node, {"id",
                       "name",
                       "endpoint",
                       "self",
                       "state",
                       "age_ms",
                       "cpus",
                       "speed",
                       "runnable",
                       "utilisation",
                       "free_bytes",
                       "total_bytes",
                       "receive_bytes_per_s",
                       "transmit_bytes_per_s",
                       "guests",
                       "away",
                       "guest_homes",
                       "accepts",
                       "quiet",
                       "remote_admin",
                       "rtt_ms"});
  Json ps = homed.ask({{"op", "ps"}});
  if (!is_ok(ps)) return ps;
  state["processes"] = ps.value("processes", Json::array());
  state["guests"] = ps.value("guests", Json::array());
  state["users"] = user_names(state["processes"]);
  state["uid"] = geteuid();
  state["administrator"] = homed.obeys_us();
  state["settings"] =
      only(homed.ask({{"op", "settings"}}).value("settings", Json()), {"block", "stay", "lstay", "balance"});
  // A homed of an earlier release refuses these two, and the page does without.
  state["transfers"] = homed.ask({{"op", "transfers"}}).value("transfers", Json::array());
  state["stays"] = homed.ask({{"op", "timeline"}, {"n", kRecentStays}}).value("stays", Json::array());
  state["now_ms"] = std::chrono::system_clock::now().time_since_epoch() / milliseconds(1);
  return state;
}

// homed names a process by its pid alone and prefers its own, but the page means the process of one home. Returns the
// pid if homed would understand the same, and if the page may show that process at all.
Expected<i32> resolve_process(Homed& homed, const Json& arguments) {
  const i32 pid = field<i32>(arguments, "pid", 0);
  const Json ps = homed.ask({{"op", "ps"}});
  if (!is_ok(ps)) return failure(text_field(ps, "reason"));
  const auto has = [&](const char* list, const std::string& home) {
    const Json processes = ps.value(list, Json::array());
    return std::any_of(processes.begin(), processes.end(), [&](const Json& process) {
      return field<i32>(process, "pid", 0) == pid && text_field(process, "home") == home;
    });
  };
  const std::string home = text_field(arguments, "home");
  const bool is_own = home == text_field(ps, "node");
  if (!(is_own ? has("processes", "") : has("guests", home)))
    return failure(fmt::format("process {} has ended, or is no longer here", pid));
  if (!is_own && has("processes", ""))
    return failure(fmt::format("a process of this node has the number {} too; ask at the guest's home", pid));
  return pid;
}

Json call_process(const Json& arguments) {
  constexpr u32 kMaxStays = 100;
  Homed homed;
  Json answer = homed.ask({{"op", "timeline"},
                           {"pid", field<i32>(arguments, "pid", -1)},
                           {"home", text_field(arguments, "home")},
                           {"n", kMaxStays}});
  if (const Expected<i32> pid = resolve_process(homed, arguments))
    answer["why"] = only(homed.ask({{"op", "why"}, {"pid", *pid}}), {"can_move", "reason", "decision", "last_refusal"});
  return answer;
}

Json call_history(const Json& arguments) {
  Json request = only(arguments, {"span", "nodes"});
  request["op"] = "history";
  return Homed().ask(request);
}

Json call_timeline(const Json& arguments) {
  return Homed().ask({{"op", "timeline"}, {"span_s", field<u32>(arguments, "span_s", 3'600)}});
}

Json call_jobs(const Json&) {
  Json answer = Homed().ask({{"op", "jobs"}});
  add_user_names(answer);
  return answer;
}

Json order_process(const Json& arguments, Json request) {
  Homed homed;
  const Expected<i32> pid = resolve_process(homed, arguments);
  if (!pid) return refusal(pid.error().message, "no process");
  request["pid"] = *pid;
  return homed.ask(request, kAnswerTimeout);
}

Json call_move(const Json& arguments) {
  return order_process(arguments, {{"op", "migrate"}, {"to", text_field(arguments, "to")}});
}

Json call_lock(const Json& arguments) {
  return order_process(arguments, {{"op", "job"}, {"lock", arguments.value("lock", Json())}});
}

Json call_node(const Json& arguments) {
  const std::string node = text_field(arguments, "node"), action = text_field(arguments, "action");
  if (action != "block" && action != "unblock" && action != "drain" && action != "forget")
    return refusal("the action must be block, unblock, drain or forget", "invalid");
  Homed homed;
  if (action == "forget") return homed.ask({{"op", "forget"}, {"node", node}});
  if (node != text_field(homed.ask({{"op", "ping"}}), "node"))
    return homed.ask({{"op", "administer"}, {"node", node}, {"action", action}});
  if (action == "drain") return homed.ask({{"op", "expel"}}, kAnswerTimeout);
  return only(homed.ask({{"op", "set"}, {"block", action == "block"}}), {"ok", "reason", "code"});
}

constexpr auto kApiCalls = std::to_array<ApiCall>({
    {"state", false, call_state},
    {"process", false, call_process},
    {"history", false, call_history},
    {"timeline", false, call_timeline},
    {"jobs", false, call_jobs},
    {"move", true, call_move},
    {"lock", true, call_lock},
    {"node", true, call_node},
});

}  // namespace

const ApiCall* find_api_call(std::string_view name) {
  const auto* const found = std::ranges::find(kApiCalls, name, &ApiCall::name);
  return found == kApiCalls.end() ? nullptr : found;
}

}  // namespace omig::web
