// SPDX-License-Identifier: Apache-2.0
// The shared mappings of one guest whose bytes are at home, at the same addresses (docs/internals/shared-memory.md).
// They only shrink during a visit. Any thread may use this class.
#pragma once

#include <chrono>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "homed/host/sandbox/sharing_filter.h"

namespace omig::host {

class RemoteMemory {
 public:
  using Clock = std::chrono::steady_clock;
  struct Extent {
    u64 start = 0, end = 0;
  };

  // One of these is called before the guest runs.
  void adopt(const image::Image& image);
  void inherit(const RemoteMemory& parent);

  const SharingFilter& filter() const { return filter_; }
  bool is_empty() const;
  bool touches(u64 address, u64 bytes) const { return !parts_of(address, bytes).empty(); }
  bool covers(u64 address, u64 bytes) const;
  // Returns how many of these bytes are like the first in being remote or not.
  u64 alike_bytes(u64 address, u64 bytes) const;
  // Returns the remote parts of a range, with neighbours joined.
  std::vector<Extent> parts_of(u64 address, u64 bytes) const;
  void remove(Extent extent);

  // This is the action that the program has set. A fault may reset the one in the guest's kernel.
  wire::KernelSigaction bus_action() const;
  void set_bus_action(const wire::KernelSigaction& action);

  // Accounts for an access that has just ended. Returns the reason to go home if the guest waits too much for them.
  std::optional<std::string> count_access(u64 address, Clock::time_point began);
  // A program that makes a few accesses between two calls of sched_yield is polling, and would wait at home as well.
  void note_yield();

 private:
  struct View {
    u64 start = 0, end = 0;
    bool is_inherited = true;
    std::string path;
  };
  // This is a time in which the guest has never caught up with its allowance.
  struct Burst {
    Clock::time_point since, last;
    Clock::duration excess{};
    u64 accesses = 0;
  };

  SharingFilter filter_;
  mutable std::mutex mutex_;  // Protects the following fields.
  std::vector<View> views_;   // They are sorted.
  wire::KernelSigaction bus_action_;
  Burst burst_;
  struct {
    Clock::duration waited{};
    u64 accesses = 0;
  } since_yield_;
};

// The guest's kernel itself writes to a thread's stacks and registrations, so they cannot be remote.
bool has_thread_state_in_remote_memory(const image::Image& image);

}  // namespace omig::host
