// SPDX-License-Identifier: Apache-2.0
// The nodes that this one expects to hear of. Gossip forgets a silent node after ten minutes, and a restart forgets
// all of them, but a node that has failed must stay an alarm until it is back. Time comes from the caller.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "lib/cluster/window.h"
#include "lib/monitor/record_log.h"

namespace omig::monitor {

struct Member {
  enum class State { up, lost, forgotten };

  cluster::NodeEntry entry;  // Only its id, name, endpoint and identity are kept.
  State state = State::up;
  i64 silent_since_ms = 0;      // Since 1970; for a node that is not up.
  std::optional<i64> heard_ms;  // On the monotonic clock; absent while gossip does not list the node.
};

class Roster {
 public:
  // After its own start, a node waits this long for the members of the stored roster.
  static constexpr i64 kStartGrace_ms = 30'000;

  struct Moment {
    i64 now_ms = 0;  // On the monotonic clock.
    i64 wall_ms = 0;
    std::string cluster;  // The authority's fingerprint. Another cluster has another roster.
    std::function<bool(const cluster::NodeEntry&)> belongs;
  };

  explicit Roster(std::string path) : log_(std::move(path)) {}

  void load();
  // Returns the members that have just been lost or have come back. It must be called every few seconds.
  std::vector<Member> update(const cluster::Window& window, const Moment& moment);
  // Stops expecting a lost node, named by its name or number. Returns false if no such node is lost.
  bool forget(const std::string& node);
  const std::map<std::string, Member>& members() const { return members_; }

 private:
  void follow_listed(const cluster::Seen& seen, const Moment& moment, std::vector<Member>* changes);
  bool is_gone(const Member& member, const cluster::Window& window, const Moment& moment) const;
  void save();

  RecordLog log_;
  std::map<std::string, Member> members_;  // By name.
  std::string cluster_;
  std::optional<i64> started_ms_;
  i64 updated_ms_ = 0;
  i64 saved_ms_ = 0;
  i64 trusted_from_ms_ = 0;
  bool changed_ = false;
};

}  // namespace omig::monitor
