// SPDX-License-Identifier: Apache-2.0
// One scrape's metrics, in Prometheus' text format and as JSON.
#pragma once

#include <map>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "lib/base/types.h"

namespace omig::monitor {

class Histogram {
 public:
  // The upper bounds of the buckets ascend. The bucket without a bound is implied.
  explicit Histogram(std::vector<double> bounds) : bounds_(std::move(bounds)), counts_(bounds_.size() + 1) {}
  void observe(double value);

 private:
  friend class Metrics;
  std::vector<double> bounds_;
  std::vector<u64> counts_;
  double sum_ = 0;
};

class Metrics {
 public:
  using Labels = std::map<std::string, std::string>;

  // Each begins a family of samples. Names get the prefix "omig_".
  Metrics& gauge(const std::string& name, const std::string& help) { return family(name, "gauge", help); }
  Metrics& counter(const std::string& name, const std::string& help) { return family(name, "counter", help); }
  void histogram(const std::string& name, const std::string& help, const Histogram& histogram);
  // Adds a sample to the last family. The labels' values may be any bytes.
  Metrics& sample(double value, const Labels& labels = {}) { return add("", value, labels); }

  const std::string& text() const { return text_; }
  const nlohmann::json& json() const { return json_; }

 private:
  Metrics& family(const std::string& name, const char* type, const std::string& help);
  Metrics& add(const char* suffix, double value, const Labels& labels);

  std::string name_;
  std::string text_;
  nlohmann::json json_ = nlohmann::json::array();
};

}  // namespace omig::monitor
