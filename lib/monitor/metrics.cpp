// SPDX-License-Identifier: Apache-2.0
#include "lib/monitor/metrics.h"

#include <fmt/format.h>

#include <algorithm>

#include "lib/base/printable.h"

namespace omig::monitor {
namespace {

std::string escaped_label(const std::string& value) {
  std::string text;
  for (const char c : value) {
    if (c == '"' || c == '\\') text += '\\';
    text += c;
  }
  return text;
}

}  // namespace

void Histogram::observe(double value) {
  ++counts_[static_cast<size_t>(std::ranges::lower_bound(bounds_, value) - bounds_.begin())];
  sum_ += value;
}

Metrics& Metrics::family(const std::string& name, const char* type, const std::string& help) {
  name_ = "omig_" + name;
  text_ += fmt::format("# HELP {0} {1}\n# TYPE {0} {2}\n", name_, help, type);
  json_.push_back({{"name", name_}, {"type", type}, {"help", help}, {"samples", nlohmann::json::array()}});
  return *this;
}

Metrics& Metrics::add(const char* suffix, double value, const Labels& labels) {
  std::string list;
  nlohmann::json object = nlohmann::json::object();
  for (const auto& [label, raw] : labels) {
    const std::string text = printable(raw);
    list += fmt::format("{}{}=\"{}\"", list.empty() ? "" : ",", label, escaped_label(text));
    object[label] = text;
  }
  text_ += fmt::format("{}{}{} {}\n", name_, suffix, list.empty() ? "" : "{" + list + "}", value);
  json_.back()["samples"].push_back({{"name", name_ + suffix}, {"labels", object}, {"value", value}});
  return *this;
}

void Metrics::histogram(const std::string& name, const std::string& help, const Histogram& histogram) {
  family(name, "histogram", help);
  double count = 0;
  for (size_t i = 0; i < histogram.counts_.size(); ++i) {
    count += static_cast<double>(histogram.counts_[i]);
    add("_bucket", count, {{"le", i < histogram.bounds_.size() ? fmt::format("{}", histogram.bounds_[i]) : "+Inf"}});
  }
  add("_sum", histogram.sum_, {});
  add("_count", count, {});
}

}  // namespace omig::monitor
