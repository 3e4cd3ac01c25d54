// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/monitor.h"

#include <sys/stat.h>

#include "homed/monitor/collect.h"

namespace omig::monitor {

Monitor::Monitor(Daemon& daemon, Peers& peers)
    : d_(daemon),
      directory_(daemon.config.kept_dir + "/history"),
      notifier_(daemon),
      nodes_(daemon, peers, notifier_, directory_),
      stays_(daemon, notifier_, directory_),
      moves_(daemon, stays_),
      endpoint_(daemon.io, [this] { return collect().text(); }) {
  d_.hooks.move_began = std::bind_front(&MoveTracker::began, &moves_);
  d_.hooks.move_ended = std::bind_front(&MoveTracker::ended, &moves_);
  d_.hooks.nodes_listed = std::bind_front(&NodeWatch::add_lost, &nodes_);
  d_.hooks.settings_changing = std::bind_front(&Monitor::prepare, this);
}

void Monitor::start() {
  mkdir(directory_.c_str(), 0700);
  // That file is written every ten seconds, so it tells when the last homed ended.
  struct stat hour{};
  const i64 last_alive_ms = stat((directory_ + "/hour").c_str(), &hour) == 0 ? hour.st_mtime * 1000 : 0;
  nodes_.load();
  stays_.load(last_alive_ms);
  resume_metrics_endpoint();
}

void Monitor::review() {
  moves_.settle();
  stays_.review();
  jobs_.review();
  nodes_.review();
  notifier_.review();
  resume_metrics_endpoint();
}

// After a reboot the stored address may not be configured yet, and that must not keep homed from starting.
void Monitor::resume_metrics_endpoint() {
  constexpr i64 kRetryAfter_ms = 5'000;
  if (endpoint_.address() == d_.settings.metrics || now_ms() - listen_tried_ms_ < kRetryAfter_ms) return;
  listen_tried_ms_ = now_ms();
  const Expected<> listening = endpoint_.serve_at(d_.settings.metrics);
  const std::string error = listening ? "" : listening.error().message;
  if (std::exchange(listen_error_, error) != error && !error.empty()) log("{}", error);
}

std::string Monitor::prepare(const Settings& wanted) {
  if (wanted.notify_url != d_.settings.notify_url && !wanted.notify_url.empty())
    if (std::string error = Notifier::check_url(wanted.notify_url); !error.empty()) return error;
  if (wanted.notify_command != d_.settings.notify_command)
    if (std::string error = Notifier::check_command(wanted.notify_command); !error.empty()) return error;
  const Expected<> listening = endpoint_.serve_at(wanted.metrics);
  return listening || wanted.metrics == d_.settings.metrics ? "" : listening.error().message;
}

Metrics Monitor::collect() {
  moves_.settle();
  Metrics metrics;
  add_node_metrics(metrics, d_, network_);
  metrics.gauge("start_time_seconds", "When homed started, since 1970.").sample(started_wall_ms_ / 1000.0);
  add_guest_metrics(metrics, d_);
  metrics.counter("guests_lost_total", "This node's own processes that were lost while they were away.")
      .sample(stays_.guests_lost());
  metrics.counter("guests_recovered_total", "This node's own processes that have continued from a checkpoint.")
      .sample(stays_.guests_recovered());
  moves_.add_metrics(metrics);
  add_peer_metrics(metrics, d_, nodes_.roster());
  const Notifier::Counts& told = notifier_.counts();
  metrics.counter("notifications_total", "Events for notify_command and notify_url, by what became of them.")
      .sample(told.delivered, {{"result", "delivered"}})
      .sample(told.failed, {{"result", "failed"}})
      .sample(told.dropped, {{"result", "dropped"}});
  return metrics;
}

std::vector<api::Operation> Monitor::operations() {
  using api::immediate, api::kAnyone;
  using Req = const api::Request&;
  const auto answer_metrics = [this](Req) {
    const Metrics metrics = collect();
    return Json{{"ok", true}, {"node", d_.config.name}, {"metrics", metrics.json()}, {"text", metrics.text()}};
  };
  // A short list is asked for every second, and a long one takes its time to put together.
  const auto cost_of_timeline = [](const Json& body) -> i64 { return field<u32>(body, "n", ~0U) <= 100 ? 2 : 100; };
  const auto cost_of_history = [](const Json&) -> i64 { return 20; };
  const auto cost_of_jobs = [](const Json& body) -> i64 { return body.contains("pid") ? 20 : 250; };
  return {
      {"metrics", kAnyone, immediate(answer_metrics)},
      {"history", kAnyone, immediate([this](Req r) { return nodes_.answer_history(r.body); }), nullptr,
       cost_of_history},
      {"timeline", kAnyone, immediate([this](Req r) { return stays_.answer_timeline(r.body, r.asker); }), nullptr,
       cost_of_timeline},
      {"jobs", kAnyone, [this](Req r) { return jobs_.answer_list(r); }, nullptr, cost_of_jobs},
      {"begin_job", kAnyone, immediate([this](Req r) { return jobs_.answer_begin(r); })},
      {"transfers", kAnyone, immediate([this](Req) { return moves_.answer_transfers(); })},
      {"notify", api::administrator("send a test event"), [this](Req) { return notifier_.send_test(); }},
      {"forget", api::administrator("forget nodes"), immediate([this](Req r) { return nodes_.answer_forget(r.body); })},
  };
}

}  // namespace omig::monitor
