// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/network.h"

#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/in.h>

#include <algorithm>
#include <sstream>

#include "lib/os/file.h"

namespace omig::monitor {
namespace {

std::string device_with(const Endpoint& own) {
  constexpr u8 kLoopbackNetwork = 127;
  ifaddrs* list = nullptr;
  if (getifaddrs(&list) != 0) return "";
  std::string device;
  for (const ifaddrs* each = list; each != nullptr; each = each->ifa_next) {
    if (each->ifa_addr == nullptr || each->ifa_addr->sa_family != own.family()) continue;
    const Endpoint has = Endpoint::from_sockaddr(*each->ifa_addr);
    const bool is_loopback = own.address[0] == kLoopbackNetwork && (each->ifa_flags & IFF_LOOPBACK) != 0;
    if ((has.address == own.address && has.ipv6 == own.ipv6) || is_loopback) device = each->ifa_name;
  }
  freeifaddrs(list);
  return device.substr(0, device.find(':'));  // An alias such as eth0:1 has no counters of its own.
}

}  // namespace

// /proc/net belongs to the reader's network namespace, and /sys/class/net to that of whoever mounted it.
std::optional<InterfaceCounters> NetworkMeter::read(const Endpoint& own) {
  if (std::exchange(address_, own) != own || device_.empty()) device_ = device_with(own);
  std::string table = read_file("/proc/self/net/dev");
  std::ranges::replace(table, '\n', ' ');
  const size_t row = table.find(" " + device_ + ":");
  if (device_.empty() || row == std::string::npos) {
    device_.clear();
    return std::nullopt;
  }
  InterfaceCounters counters{device_};
  std::istringstream columns(table.substr(row + device_.size() + 2));
  columns >> counters.received_bytes;
  constexpr int kReceiveColumns = 8;
  for (int i = 0; i < kReceiveColumns; ++i) columns >> counters.transmitted_bytes;
  return counters;
}

}  // namespace omig::monitor
