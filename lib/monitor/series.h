// SPDX-License-Identifier: Apache-2.0
// The load of all nodes over time, as averages of fixed steps in bounded space.
#pragma once

#include <deque>
#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <vector>

#include "lib/base/types.h"
#include "lib/monitor/record_log.h"

namespace omig::monitor {

// This is also the layout in the files.
struct Sample {
  u16 node = 0;
  u16 guests = 0;
  u16 cpu_permille = 0;
  u16 memory_permille = 0;
  float load = 0;
  float receive_bytes_per_s = 0;
  float transmit_bytes_per_s = 0;
};
static_assert(sizeof(Sample) == 20);

struct Row {
  i64 time_s = 0;               // Since 1970.
  std::vector<Sample> samples;  // Sorted by node. A node that was down has none.
};

class Series {
 public:
  Series(std::string path, i64 step_s, size_t steps) : log_(std::move(path)), step_s_(step_s), steps_(steps) {}

  void load();
  // Returns the average of the previous step if this row begins a new one.
  std::optional<Row> add(const Row& row);
  // Returns [time_s, load, cpu, memory, received, transmitted, guests] for each step that ended or began within the
  // series' span before `now_s`.
  nlohmann::json points(u32 node, i64 now_s) const;

  const std::deque<Row>& rows() const { return rows_; }
  i64 step_s() const { return step_s_; }
  i64 span_s() const { return step_s_ * static_cast<i64>(steps_); }

 private:
  struct Sum {
    double count = 0, guests = 0, cpu = 0, memory = 0, load = 0, received = 0, transmitted = 0;
  };
  Row average() const;
  void keep(Row row);

  RecordLog log_;
  i64 step_s_;
  size_t steps_;
  std::deque<Row> rows_;
  i64 open_step_s_ = 0;  // The start of the step that `sums_` belongs to.
  std::map<u16, Sum> sums_;
};

// The last hour in steps of ten seconds, and the last day in steps of five minutes.
class LoadHistory {
 public:
  explicit LoadHistory(const std::string& directory)
      : hour_(directory + "/hour", 10, 360), day_(directory + "/day", 300, 288) {}

  void load();
  void add(const Row& row);
  const Series& hour() const { return hour_; }
  const Series& day() const { return day_; }

 private:
  Series hour_, day_;
};

}  // namespace omig::monitor
