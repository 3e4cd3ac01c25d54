// SPDX-License-Identifier: Apache-2.0
// The results of a run of omig-bench, and the options that say how long it takes.
#pragma once

#include <fmt/format.h>

#include <algorithm>
#include <cmath>
#include <cstdio>
#include <string>
#include <vector>

namespace omig::test {

struct BenchOptions {
  int rounds = 5;
  int moves = 40;
  int guests = 500;
  int links = 64;
  int stream_mib = 256;
};

using Numbers = std::vector<double>;

inline double median(Numbers values) {
  if (values.empty()) return std::nan("");
  std::sort(values.begin(), values.end());
  const size_t half = values.size() / 2;
  return values.size() % 2 != 0 ? values[half] : (values[half - 1] + values[half]) / 2;
}

// One line of the result.
struct Row {
  std::string key;
  std::string text;
  double value = 0;
  std::string unit;     // A ratio has "x".
  std::string budget;   // Empty where there is none.
  std::string details;  // The two sides of a ratio, for orientation.
};

class Report {
 public:
  // Each row is printed to `out` as soon as it is measured.
  explicit Report(std::FILE* out) : out_(out) {}

  void add(Row row) {
    fmt::print(out_, "{:<44} {:>10.3f} {:<6} {:<9} {}\n", row.text, row.value, row.unit, row.budget, row.details);
    std::fflush(out_);
    rows_.push_back(std::move(row));
  }
  const std::vector<Row>& rows() const { return rows_; }

 private:
  std::FILE* out_;
  std::vector<Row> rows_;
};

}  // namespace omig::test
