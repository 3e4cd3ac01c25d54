// SPDX-License-Identifier: Apache-2.0
// An Ethernet switch that delays every frame. It replaces the lab's bridge under `lab up --delay`, because many
// kernels are built without netem.
//
// One packet socket receives the frames of all ports, and the kernel stamps each with the time of its arrival. All
// frames have the same delay, so the socket's receive queue is the delay line: the switch takes the oldest frame,
// sleeps until it is due and sends it. Frames keep their offload headers, so bulk TCP passes in pieces of 64 KiB.
#pragma once

#include <array>
#include <chrono>
#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "lib/base/error.h"
#include "lib/os/fd.h"

namespace omig::lab {

class DelaySwitch {
 public:
  // The ports are interfaces of the caller's network namespace. They may be created later.
  static Expected<DelaySwitch> create(std::chrono::nanoseconds one_way, const std::vector<std::string>& port_names);

  // Forwards frames until the process is killed.
  [[noreturn]] void run();

 private:
  using Clock = std::chrono::steady_clock;
  using MacAddress = std::array<std::uint8_t, 6>;

  struct Port {
    std::string name;
    int index = 0;  // Zero until the interface exists.
  };
  struct Frame {
    std::span<const std::uint8_t> bytes;  // Points into buffer_, and begins with the offload header.
    int from_index = 0;
    std::uint16_t protocol = 0;
    Clock::time_point due;
  };

  DelaySwitch(Fd socket, std::chrono::nanoseconds one_way, const std::vector<std::string>& port_names);

  std::optional<Frame> receive();
  void wait_until(Clock::time_point due);
  void forward(const Frame& frame);
  void send(const Frame& frame, int to_index) const;

  Fd socket_;
  std::chrono::nanoseconds one_way_;
  std::chrono::nanoseconds timer_latency_{};  // A running estimate of how late a sleep ends.
  std::vector<Port> ports_;
  std::map<MacAddress, int> learned_;  // The interface on which each address was last seen.
  std::vector<std::uint8_t> buffer_;
};

}  // namespace omig::lab
