// SPDX-License-Identifier: Apache-2.0
// Orders from a homed (docs/internals/host.md). This class serves one connection of them, and knows no transport.
#pragma once

#include "homed/host/visit.h"

namespace omig::host {

class OrderDesk {
 public:
  using Visits = std::vector<std::shared_ptr<Visit>>;

  // `visits` are those that the commander's token lets it order about.
  nlohmann::json obey(const nlohmann::json& message, const Visits& visits);

 private:
  // If none of this has changed, nothing else that a list says about the guest has, except for its age.
  struct Listed {
    pid_t pid = 0;
    u64 cpu_ns = 0, calls = 0, image_us = 0;
    bool past_image = false, is_loading = false, is_stopped_at_home = false;
    std::string job;
    bool operator==(const Listed&) const = default;
  };
  struct Entry {
    Listed listed;
    SteadyClock::time_point at;
  };

  nlohmann::json list(const nlohmann::json& message, const Order& order, const Visits& visits);

  std::map<HomeTid, Entry> listed_;
};

}  // namespace omig::host
