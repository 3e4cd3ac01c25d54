// SPDX-License-Identifier: Apache-2.0
#include "homed/api/mfs_use.h"

#include "homed/sched/scheduler.h"

namespace omig::api {
namespace {

// It is taken to read as much again, which must be more than a move carries.
bool gains_by_move(const Daemon& d, const Process& p, u64 bytes) {
  return d.settings.cache && p.where == Where::home && 2 * bytes >= p.bytes && bytes >= p.rss_bytes;
}

bool may_leave_by_itself(Daemon& d, const Process& p) {
  return d.config.balance && !d.settings.keeps_own_programs() && !p.job.locked && p.job.kind != cluster::JobKind::io &&
         !p.is_being_gathered && now_ms() >= std::max(p.barred_until_ms, stay_of(d.processes.all(), p).until_ms) &&
         !d.moving.contains({d.config.name, p.pid}) && has_turn(d, p.rss_bytes);
}

bool has_cpu_for_one_more(Daemon& d, const cluster::NodeEntry& node) {
  return node.accepts && (node.load() + 0.5 < std::max(node.cpus, 1.0) ||
                          (node.load() + 1) / node.cpus <= own_entry(d).load() / d.config.cpus);
}

awaitable<void> move_to_files(Daemon& d, Moves& moves, cluster::Seen target, MoveRecord record,
                              std::shared_ptr<OnItsWay> counted) {
  const VisitorKey key{d.config.name, record.pid};
  const MoveResult result = co_await moves.carry_out(key, std::move(target), MoveFor::files);
  counted.reset();
  d.history.add(concluded(std::move(record), result));
}

}  // namespace

Json note_mfs_use(Daemon& d, Moves& moves, const Request& request) {
  constexpr i64 kPauseMs = 2'000;
  const VisitorKey key{d.config.name, request.pid()};
  const Process* const p = key.pid > 0 ? d.processes.look_at(key.pid, now_ms(), false) : nullptr;
  const cluster::Seen* const target = d.window.find(text_field(request.body, "node"));
  const auto bytes = field<u64>(request.body, "bytes", 0);
  const bool goes = p != nullptr && target != nullptr && gains_by_move(d, *p, bytes) && may_leave_by_itself(d, *p) &&
                    within_reach(d, *target, now_ms()) && has_cpu_for_one_more(d, target->entry) &&
                    may_command(d, key, request.asker);
  if (goes) {
    // A program that the scheduler sends back is tried again ever more seldom.
    bar(d, key, now_ms() + kPauseMs * (1 + p->moves));
    const std::string reason = fmt::format("it has read {} MiB of the files of {}", bytes >> 20, target->entry.name);
    spawn(d, "moving a process to its files",
          move_to_files(d, moves, *target, record_of(d, {.target_id = target->entry.id}, key, "push", reason),
                        std::make_shared<OnItsWay>(d, p->rss_bytes)));
  }
  return {{"ok", true}, {"moves", goes}};
}

}  // namespace omig::api
