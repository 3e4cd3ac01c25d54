// SPDX-License-Identifier: Apache-2.0
// Carrying out moves. homed itself touches no process: a mover (movers.h) sends it away, the guest's host moves it on
// or home, and both leave the process running where it was if anything fails, homed's own death included.
#pragma once

#include <string>

#include "homed/daemon.h"
#include "lib/base/error.h"
#include "lib/cluster/refusal.h"
#include "lib/cluster/unfit.h"
#include "lib/link/lending.h"

namespace omig {

struct MoveResult {
  bool ok = false;
  std::string reason;                  // if not
  std::string node;                    // where the process is now
  Json figures = Json::object();       // freeze_ms, total_ms, bytes, as far as known
  ErrorCode code = ErrorCode::failed;  // if not ok
  u64 anonymous_bytes = 0;             // It had so many; 0 if that is not known.
  u64 mapped_files = 0;

  bool busy() const;  // it may be different in a moment
  bool target_failed() const { return code == ErrorCode::arrival_failed || code == ErrorCode::node_down; }
  bool is_targets_fault() const { return target_failed() || cluster::unfit_for(code) != cluster::UnfitFor::nobody; }
  Json to_json() const;
};

class Moves {
 public:
  explicit Moves(Daemon& daemon) : d_(daemon) {}

  // `where` is a node's name or id, "home" or "balance". Waits until it is done.
  awaitable<MoveResult> migrate(i32 pid, std::string where, Asker asker);
  // Could it go to that other node now? `where` is a name or an id.
  MoveResult reachable(const std::string& where) const;
  bool lock_follows(cluster::Job& job, const std::string& node) const;  // It returns true if the lock has changed.
  // As decided by the scheduler, after the target has agreed.
  awaitable<MoveResult> carry_out(VisitorKey process, cluster::Seen target, MoveFor purpose);
  // Home, a process of ours or a guest, after whatever move it is in.
  awaitable<MoveResult> send_home(VisitorKey process);
  // Sends a process that is at home to a node, which may be this one, as a guest that borrows these mappings' pages.
  awaitable<MoveResult> depart_to_borrow(pid_t pid, std::string node, std::vector<lending::Extent> borrowed);
  // The guests of this node must be gone by then (expel --kill-after). Nothing means that there is no such time.
  void set_deadline(std::optional<i64> at_ms) { deadline_ms_ = at_ms; }
  // One request to another homed; nothing: no answer.
  awaitable<std::optional<Json>> ask(u32 node_id, Json request);
  // Asks the target for a place; merges its fresh entry into the window either way. Empty: it is reserved; else why
  // not.
  awaitable<std::string> reserve(cluster::MoveDecision decision, std::string home_name);
  // Gives such a place up. The target would otherwise look busy for seconds.
  void release(const VisitorKey& process, u32 target_id);

 private:
  // `p` is what look_at(pid) has just returned. A null target is home.
  awaitable<MoveResult> move_local(pid_t pid, const Process* p, const cluster::Seen* target,
                                   MoveFor purpose = MoveFor::request, Json borrowed = Json());
  awaitable<MoveResult> depart(pid_t pid, cluster::NodeEntry target, cluster::Job job, Json borrowed);
  awaitable<Json> admission(cluster::NodeEntry target, Json request, MoveResult* refusal);
  awaitable<Json> listed_guest(HostAddress host, i32 pid);
  awaitable<MoveResult> command(const HostAddress& host, VisitorKey key, const cluster::NodeEntry* target,
                                std::string host_node);
  awaitable<MoveResult> move_visitor(VisitorKey key, const cluster::Seen* target, MoveFor purpose = MoveFor::request);
  awaitable<bool> wait_until_idle(VisitorKey key);
  MoveResult check_arrival(pid_t pid, const Process* p, const std::string& node, MoveResult result);
  u32 id_of(const std::string& node) const;  // 0: not known here
  void measure(u32 node, const MoveResult& result, u32 at_once);
  void note(VisitorKey key, const MoveResult& result, u32 target);
  void note_unfit(const VisitorKey& key, cluster::UnfitFor whom, u32 target);

  Daemon& d_;
  std::optional<i64> deadline_ms_;
};

}  // namespace omig
