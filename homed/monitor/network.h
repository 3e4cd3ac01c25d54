// SPDX-License-Identifier: Apache-2.0
// The traffic of the network interface that has this node's address. It includes traffic that is not omig's.
#pragma once

#include <optional>
#include <string>

#include "lib/link/peer.h"

namespace omig::monitor {

struct InterfaceCounters {
  std::string device;
  u64 received_bytes = 0, transmitted_bytes = 0;
};

class NetworkMeter {
 public:
  // Returns nothing if no interface has that address.
  std::optional<InterfaceCounters> read(const Endpoint& own);

 private:
  Endpoint address_;
  std::string device_;
};

}  // namespace omig::monitor
