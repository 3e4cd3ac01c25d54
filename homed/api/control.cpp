// SPDX-License-Identifier: Apache-2.0
#include "homed/api/control.h"

#include "homed/api/broker.h"
#include "homed/api/decay.h"
#include "homed/api/job.h"
#include "homed/api/mfs_use.h"
#include "homed/api/node_handlers.h"
#include "homed/node/settings.h"
#include "homed/process/allow.h"

namespace omig {

namespace api {
namespace {

using Req = const Request&;

// `ps` looks at every process, and a new deputy.allow waits for the disk.
i64 cost_of_ps(const Json&) { return 250; }
i64 cost_of_allow(const Json& body) { return body.contains("text") ? 1'000 : OperationTable::kDefaultCost_ms; }

std::vector<Operation> all_operations(Daemon& d, Moves& moves, Peers& peers, Members& members,
                                      ProcessHandlers& processes, Placement& placement, RemoteAdmin& remote_admin,
                                      MfsExports& exports, std::vector<Operation> operations) {
  // A change of the cluster overrides the settings while it empties the node, and restores them afterwards.
  const auto settings_writable = [&](Req) -> std::optional<Json> {
    if (!members.emptying()) return std::nullopt;
    return refuse(ErrorCode::busy, "busy: another command is changing this node's cluster; try again");
  };
  const auto decay_writable = [=](Req r) { return r.pid() == 0 ? settings_writable(r) : std::nullopt; };
  const auto expel_possible = [=](Req r) {
    const auto refused = settings_writable(r);
    return refused ? refused : check_kill_after(r);
  };
  // clang-format off
  operations.insert(operations.end(), {
      {"ping",     kAnyone, immediate([&](Req) { return ping(d); })},
      {"nodes",    kAnyone, immediate([&](Req) { return list_nodes(d, peers); })},
      {"guest_totals", kAnyone, immediate([&](Req) { return guest_totals(d); })},

      {"ps",       kAnyone, [&](Req r) { return processes.list(r); }, nullptr, cost_of_ps},
      {"where",    kUser, [&](Req r) { return processes.where(r); }},
      {"why",      kUser, [&](Req r) { return processes.why(r); }},
      {"log",      kUser, [&](Req r) { return processes.move_log(r); }},
      {"migrate",  kUser, [&](Req r) { placement.overrule(r); return processes.migrate(r); }},
      {"place",    kUser, [&](Req r) { return placement.place(r); }},
      {"start",    kUser, [&](Req r) { return placement.start(r); }},
      {"launch",   kUser, [&](Req r) { return placement.launch(r); }},
      {"job",      kUser, [&](Req r) { return set_job(d, r.body, r.asker); }},
      {"decay",    kUser, [&](Req r) { return set_decay(d, r.body, r.asker); }, decay_writable},
      {"allow",    kUser, immediate([&](Req r) { return answer_allow(d, r.body, r.asker); }), nullptr, cost_of_allow},
      {"mfs_ticket", kUser, [&](Req r) { return exports.ask_for_ticket(r); }},
      {"mfs_use",  kUser, immediate([&](Req r) { return note_mfs_use(d, moves, r); })},
      {"broker",   kUser, [&](Req r) { return broker(d, r); }},

      {"settings", kUser, immediate([&](Req r) { return answer_settings(d, may_administer(r.asker.uid)); })},
      {"set",      administrator("change its settings"),
                   immediate([&](Req r) { return set_settings(d, peers, r); }), settings_writable},
      {"policy",   administrator("choose its policy"), immediate([&](Req r) { return set_policy(d, r); })},
      {"bring",    administrator("bring all its processes home"),
                   [&](Req r) { return drain(d, moves, peers, Emptied::own, r); }, settings_writable},
      {"expel",    administrator("expel its guests"),
                   [&](Req r) { return drain(d, moves, peers, Emptied::guests, r); }, expel_possible},
      {"administer", administrator("administer other nodes"), [&](Req r) { return remote_admin.ask(r); }},
      {"stop",     administrator("stop it"),
                   [&](Req r) { return members.stop(progress_of(r), r.body, r.send_interim); }},

      {"map",      kUser, immediate([&](Req) { return members.tell(); })},
      {"cluster",  kUser, immediate([&](Req) { return members.identity(); })},
      {"load_map", administrator("change its map"), [&](Req r) { return members.load_map(progress_of(r), r.body); }},
      {"leave",    administrator("leave its cluster"), [&](Req r) { return members.leave(progress_of(r), r.body); }},
      {"join",     administrator("join a cluster"), [&](Req r) { return members.join(r.body); }},
      {"found",    administrator("found a cluster"), [&](Req) { return members.found(); }},
      {"invite",   administrator("invite nodes"), immediate([&](Req r) { return members.invite(r.body); })},
      {"revoke",   administrator("revoke nodes"), immediate([&](Req r) { return members.revoke(r.body); })},
  });
  // clang-format on
  return operations;
}

}  // namespace
}  // namespace api

Control::Control(Daemon& daemon, Moves& moves, Peers& peers, Members& members, Starts& starts,
                 std::vector<api::Operation> more)
    : processes_(daemon, moves),
      placement_(daemon, moves, starts),
      remote_admin_(daemon, moves, peers, members),
      exports_(daemon, moves, peers),
      table_(api::all_operations(daemon, moves, peers, members, processes_, placement_, remote_admin_, exports_,
                                 std::move(more)),
             [this](pid_t pid, const Asker& asker) { return processes_.is_foreign(pid, asker); }),
      control_socket_(daemon, table_, [this] { flush_announcements(); }),
      announce_socket_(daemon, starts, placement_) {}

void Control::start() {
  control_socket_.start();
  announce_socket_.start();
}

}  // namespace omig
