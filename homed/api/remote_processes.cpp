// SPDX-License-Identifier: Apache-2.0
#include "homed/api/remote_processes.h"

#include <unistd.h>

#include <map>
#include <memory>
#include <set>

#include "lib/base/printable.h"
#include "lib/os/proc.h"

namespace omig::api {
namespace {

using AnswersByNode = std::map<std::string, Json>;

// One question to several nodes at once. It is shared, because an answer may come after the asker has given up.
struct Survey {
  Survey(asio::io_context& io, milliseconds limit) : deadline(io, limit) {}

  asio::steady_timer deadline;
  AnswersByNode answers;
  size_t outstanding = 0;
};

awaitable<void> ask_for_survey(Daemon& d, std::string node, Endpoint at, Json question,
                               std::shared_ptr<Survey> survey) {
  constexpr milliseconds kGiveUpAfter{5'000};
  std::string error;
  std::optional<Json> answer = co_await d.callers.ask(at, std::move(question), kGiveUpAfter, &error);
  if (answer && answer->contains("running")) survey->answers.emplace(std::move(node), std::move(*answer));
  if (--survey->outstanding == 0) survey->deadline.cancel();
}

awaitable<AnswersByNode> survey_nodes(Daemon& d, const std::set<std::string>& nodes, const Json& question,
                                      milliseconds limit) {
  const auto survey = std::make_shared<Survey>(d.io, limit);
  for (const auto& [id, seen] : d.window.all()) {
    if (!nodes.contains(seen.entry.name) || !seen.alive(now_ms())) continue;
    ++survey->outstanding;
    spawn(d, "listing processes", ask_for_survey(d, seen.entry.name, seen.entry.endpoint, question, survey));
  }
  if (survey->outstanding > 0) co_await survey->deadline.async_wait(kCompletion);
  co_return survey->answers;
}

// Arguments may hold secrets, so other nodes learn only a program's name.
template <class Running>
Json running_row(const std::string& home, const Running& process, pid_t local_pid, char state, bool is_users) {
  Json row{{"home", home}, {"pid", process.pid}, {"state", std::string(1, state)}, {"demand", process.meter.demand()}};
  if (!is_users) return row;
  const auto stat = process.job.disclosure >= cluster::kDiscloseAll ? read_raw_stat(local_pid) : std::nullopt;
  row.update(
      {{"cpu_ms", process.cpu_ms}, {"rss_bytes", process.rss_bytes}, {"command", stat ? printable(stat->name) : "-"}});
  return row;
}

// The row comes from another node, so it is copied field by field.
Json checked_row(const std::string& node, const Json& row) {
  return {{"node", node},
          {"home", text_field(row, "home")},
          {"pid", field<i32>(row, "pid", 0)},
          {"state", text_field(row, "state").substr(0, 1)},
          {"demand", field(row, "demand", 0.0)},
          {"cpu_ms", field<u64>(row, "cpu_ms", 0)},
          {"rss_bytes", field<u64>(row, "rss_bytes", 0)},
          {"command", text_field(row, "command")}};
}

void merge_running(Json& answer, const AnswersByNode& by_node) {
  std::map<std::pair<std::string, i32>, Json> own;
  for (const auto& [node, listed] : by_node) {
    for (const Json& each : listed["running"]) {
      Json row = checked_row(node, each);
      if (row["home"] == answer["node"])
        own[{node, field<i32>(each, "pid", 0)}] = std::move(row);
      else if (answer.contains("elsewhere"))
        answer["elsewhere"].push_back(std::move(row));
    }
  }
  for (Json& process : answer["processes"]) {
    const auto guest = own.find({text_field(process, "node"), field<i32>(process, "pid", 0)});
    if (process["where"] != "away" || guest == own.end()) continue;
    const std::string deputy = text_field(process, "state");
    process["deputy_state"] = deputy;
    process["demand"] = guest->second["demand"];
    // Home knows best whether a process is stopped or has ended.
    if (deputy.find_first_of("TtZ") == std::string::npos) process["state"] = guest->second["state"];
  }
}

}  // namespace

RemoteProcesses::RemoteProcesses(Daemon& daemon) : d_(daemon) {
  d_.peer_operations["running"] = [this](const Peer& peer, const Json& question) {
    for (const auto& [id, seen] : d_.window.all())
      if (seen.entry.identity == peer.fingerprint) return running(seen.entry.name, question);
    return refuse(ErrorCode::no_node, "the node that asks is not known here yet; try again");
  };
}

Json RemoteProcesses::running(const std::string& asker, const Json& question) const {
  constexpr size_t kMostRows = 4'000;  // More might not fit into a message.
  // Nodes without root belong to one user, whose uid may differ between them.
  const bool is_one_user = geteuid() != 0 && field(question, "rootless", false);
  const auto is_users = [&](uid_t uid, const cluster::Job& job) {
    return question.contains("uid") && job.disclosure >= cluster::kDiscloseUser &&
           (is_one_user || question["uid"] == uid);
  };
  Json rows = Json::array();
  for (const auto& [key, guest] : d_.visitors.all()) {
    const bool is_wanted = is_users(guest.uid, guest.job);
    const bool is_runnable = guest.asleep_at_cpu_ns == 0 && guest.meter.demand() > 0;
    const char state = guest.is_stopped ? 'T' : is_runnable ? 'R' : 'S';
    if ((is_wanted || key.home == asker) && rows.size() < kMostRows)
      rows.push_back(running_row(key.home, guest, guest.local_pid, state, is_wanted));
  }
  for (const auto& [pid, process] : d_.processes.all())
    if (process.where != Where::away && is_users(process.uid, process.job) && rows.size() < kMostRows)
      rows.push_back(running_row(d_.config.name, process, pid, process.state, true));
  return {{"ok", true}, {"more", rows.size() == kMostRows}, {"running", std::move(rows)}};
}

awaitable<void> RemoteProcesses::complete(Json& answer, const Request& request) {
  const bool wants_all = field(request.body, "all", false);
  Json question;
  question["op"] = "running";
  std::set<std::string> nodes;
  for (const auto& [pid, process] : d_.processes.all())
    if (process.where == Where::away) nodes.insert(process.node);
  if (wants_all) {
    // A rootless homed must not list its user's processes for anybody else.
    question["rootless"] = geteuid() != 0 && request.asker.uid == geteuid();
    question["uid"] = request.asker.uid;
    answer["elsewhere"] = answer["incomplete"] = Json::array();
    for (const auto& [id, seen] : d_.window.all()) nodes.insert(seen.entry.name);
  }
  // Monitors ask for the plain list every second, and a silent node must not hold them up.
  const milliseconds limit(wants_all ? 5'000 : 500);
  AnswersByNode by_node = co_await survey_nodes(d_, nodes, question, limit);
  by_node[d_.config.name] = running(d_.config.name, question);
  merge_running(answer, by_node);
  for (const std::string& node : nodes)
    if (wants_all && (!by_node.contains(node) || field(by_node[node], "more", false)))
      answer["incomplete"].push_back(node);
}

}  // namespace omig::api
