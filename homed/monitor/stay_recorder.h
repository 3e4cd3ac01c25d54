// SPDX-License-Identifier: Apache-2.0
// Follows this node's processes and guests from place to place, keeps the timeline, and reports lost guests.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "homed/monitor/notifier.h"
#include "lib/monitor/timeline.h"

namespace omig::monitor {

// Why this node has moved a process.
struct MoveCause {
  std::string cause, reason;
  std::optional<double> freeze_ms;
};

class StayRecorder {
 public:
  StayRecorder(Daemon& daemon, Notifier& notifier, const std::string& directory)
      : d_(daemon), notifier_(notifier), timeline_(directory + "/timeline") {}

  // A stay that was open when the last homed ended goes on if its process is still there. Otherwise it has ended at
  // `last_alive_ms`, for all that is known.
  void load(i64 last_alive_ms);
  void review();
  // This node has just moved one of its own processes.
  void moved(pid_t pid, const MoveCause& cause);

  u64 guests_lost() const { return guests_lost_; }
  u64 guests_recovered() const { return guests_recovered_; }
  Json answer_timeline(const Json& request, const Asker& asker) const;

 private:
  void end_vanished(i64 ended_ms);
  bool take_mark(const Stay& stay, const char* kind) const;
  void notify(const char* event, const Stay& stay, const char* outcome);
  bool report_recovery(const Stay& stay);
  void follow(const Process& process, const MoveCause* cause);
  MoveCause infer_cause(const Process& process, bool has_previous) const;
  void follow(const VisitorKey& key, const Visitor& guest);

  Daemon& d_;
  Notifier& notifier_;
  Timeline timeline_;
  std::map<pid_t, Stay> own_;  // The open stays.
  std::map<VisitorKey, Stay> guests_;
  i64 started_ms_ = now_ms();
  u64 guests_lost_ = 0, guests_recovered_ = 0;
};

}  // namespace omig::monitor
