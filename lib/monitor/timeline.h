// SPDX-License-Identifier: Apache-2.0
// Which process ran where, and why: a bounded list of stays that outlives homed.
#pragma once

#include <sys/types.h>

#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>

#include "lib/base/types.h"
#include "lib/monitor/record_log.h"

namespace omig::monitor {

// The time that one process has spent on one node. docs/reference/json.md describes the fields.
struct Stay {
  u64 id = 0;
  std::string home;
  i32 pid = 0;
  u64 start_ticks = 0;  // Tells apart processes of one pid. It is 0 for a guest.
  std::optional<uid_t> uid;
  std::string command;
  std::string node;
  std::string from;
  std::string cause;
  std::string reason;
  std::optional<double> freeze_ms;
  i64 began_ms = 0;  // Since 1970.
  i64 ended_ms = 0;  // 0 while it lasts.
  bool lost = false;
};

nlohmann::json to_json(const Stay& stay);

class Timeline {
 public:
  static constexpr size_t kMaxStays = 4'000;

  explicit Timeline(std::string path) : log_(std::move(path)) {}

  void load();
  // Adds the stay and sets its id, or replaces the one that has its id already. Long texts are cut.
  void put(Stay& stay);
  void erase(u64 id);
  // The ids ascend in the order in which the stays were added.
  const std::map<u64, Stay>& stays() const { return stays_; }

 private:
  void keep(const Stay& stay);
  void write(const nlohmann::json& record);

  RecordLog log_;
  std::map<u64, Stay> stays_;
  u64 last_id_ = 0;
};

}  // namespace omig::monitor
