// SPDX-License-Identifier: Apache-2.0
#include "lib/monitor/series.h"

#include <algorithm>
#include <cmath>
#include <cstring>
#include <ranges>

namespace omig::monitor {
namespace {

std::string encode_row(const Row& row) {
  std::string bytes(reinterpret_cast<const char*>(&row.time_s), sizeof row.time_s);
  return bytes.append(reinterpret_cast<const char*>(row.samples.data()), row.samples.size() * sizeof(Sample));
}

std::optional<Row> decode_row(const std::string& bytes) {
  constexpr i64 kLatest_s = i64{1} << 40;
  Row row;
  if (bytes.size() <= sizeof row.time_s || (bytes.size() - sizeof row.time_s) % sizeof(Sample) != 0)
    return std::nullopt;
  std::memcpy(&row.time_s, bytes.data(), sizeof row.time_s);
  row.samples.resize((bytes.size() - sizeof row.time_s) / sizeof(Sample));
  std::memcpy(row.samples.data(), &bytes[sizeof row.time_s], row.samples.size() * sizeof(Sample));
  return row.time_s >= 0 && row.time_s < kLatest_s ? std::optional(row) : std::nullopt;
}

}  // namespace

void Series::load() {
  for (const std::string& record : log_.read())
    if (std::optional<Row> row = decode_row(record)) keep(std::move(*row));
}

// If the clock was set back, the rows that now lie in the future make way.
void Series::keep(Row row) {
  while (!rows_.empty() && rows_.back().time_s >= row.time_s) rows_.pop_back();
  rows_.push_back(std::move(row));
  if (rows_.size() > steps_) rows_.pop_front();
}

Row Series::average() const {
  Row row{open_step_s_, {}};
  for (const auto& [node, sum] : sums_) {
    const auto whole = [count = sum.count](double total) { return static_cast<u16>(std::lround(total / count)); };
    const auto real = [count = sum.count](double total) { return static_cast<float>(total / count); };
    row.samples.push_back({node, whole(sum.guests), whole(sum.cpu), whole(sum.memory), real(sum.load),
                           real(sum.received), real(sum.transmitted)});
  }
  return row;
}

std::optional<Row> Series::add(const Row& row) {
  const i64 step_s = row.time_s - row.time_s % step_s_;
  std::optional<Row> finished;
  if (step_s != open_step_s_ && !sums_.empty()) {
    finished = average();
    sums_.clear();
    keep(*finished);
    log_.append(encode_row(*finished));
    if (log_.needs_rewrite(steps_))
      log_.rewrite(rows_ | std::views::transform(encode_row) | std::ranges::to<std::vector>());
  }
  open_step_s_ = step_s;
  for (const Sample& sample : row.samples) {
    Sum& sum = sums_[sample.node];
    sum.count += 1;
    sum.guests += sample.guests;
    sum.cpu += sample.cpu_permille;
    sum.memory += sample.memory_permille;
    sum.load += sample.load;
    sum.received += sample.receive_bytes_per_s;
    sum.transmitted += sample.transmit_bytes_per_s;
  }
  return finished;
}

nlohmann::json Series::points(u32 node, i64 now_s) const {
  nlohmann::json points = nlohmann::json::array();
  const auto add_point = [&](const Row& row) {
    const auto it = std::ranges::lower_bound(row.samples, node, {}, &Sample::node);
    if (it == row.samples.end() || it->node != node || row.time_s > now_s || row.time_s + step_s_ <= now_s - span_s())
      return;
    points.push_back({row.time_s, std::round(it->load * 100.0) / 100, it->cpu_permille / 1000.0,
                      it->memory_permille / 1000.0, std::llround(it->receive_bytes_per_s),
                      std::llround(it->transmit_bytes_per_s), it->guests});
  };
  for (const Row& row : rows_)
    if (sums_.empty() || row.time_s < open_step_s_) add_point(row);
  add_point(average());
  return points;
}

// The day's unfinished step was lost with the last homed, but the hour's rows still have its contents.
void LoadHistory::load() {
  hour_.load();
  day_.load();
  const i64 stored_until_s = day_.rows().empty() ? 0 : day_.rows().back().time_s + day_.step_s();
  for (const Row& row : hour_.rows())
    if (row.time_s >= stored_until_s) day_.add(row);
}

void LoadHistory::add(const Row& row) {
  if (const std::optional<Row> finished = hour_.add(row)) day_.add(*finished);
}

}  // namespace omig::monitor
