// SPDX-License-Identifier: Apache-2.0
// The shared mappings of one guest whose bytes are at home, at the same addresses (docs/internals/shared-memory.md).
// Any thread may use this class.
#pragma once

#include <atomic>
#include <chrono>
#include <map>
#include <memory>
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
  void adopt(const image::Image& image, bool has_slots);
  void inherit(const RemoteMemory& parent);

  const SharingFilter& filter() const { return filter_; }
  // Returns false until a guest without the full filter has its first mapping.
  bool is_on() const { return is_on_; }
  bool is_empty() const;
  bool touches(u64 address, u64 bytes) const { return !parts_of(address, bytes).empty(); }
  bool covers(u64 address, u64 bytes) const;
  // Returns how many of these bytes are like the first in being remote or not.
  u64 alike_bytes(u64 address, u64 bytes) const;
  // Returns the remote parts of a range, with neighbours joined.
  std::vector<Extent> parts_of(u64 address, u64 bytes) const;
  std::string path_at(u64 address) const;
  // Returns what shmdt would unmap for this address, unless that is nothing or has several parts.
  std::optional<Extent> segment_at(u64 address) const;
  void remove(Extent extent);

  // Returns an address for a new mapping that the filter covers.
  std::optional<u64> free_slot() const;
  void add(Extent extent, std::string path, u64 offset);
  // Brings home's list of mappings up to date with those that were made and removed in the slots.
  void update_slots(std::span<const image::Vma> here, std::vector<image::Vma>* at_home) const;
  bool is_inherited() const { return is_inherited_; }

  // This is the action that the program has set. A fault may reset the one in the guest's kernel.
  wire::KernelSigaction bus_action() const;
  void set_bus_action(const wire::KernelSigaction& action);

  // Accounts for an access that has just ended. Returns the reason to go home if the guest waits too much for them.
  std::optional<std::string> count_access(u64 address, Clock::time_point began);
  // A program that makes a few accesses between two calls of sched_yield is polling, and would wait at home as well.
  void note_yield();

  // A new mapping and a fork each take a step on both nodes, and hold this meanwhile. It protects files_of_slots.
  std::mutex growing;
  std::map<u64, i32> files_of_slots;  // These are indexes in the guest's catalogue, by address.
  // This is from Replicas::share_views() of an ancestor. The guest holds it until its process here has ended.
  std::atomic<std::shared_ptr<void>> shared_views;

 private:
  struct View {
    u64 start = 0, end = 0;
    bool is_inherited = true;
    std::string path;
    u64 origin = 0;  // The first byte of its file would be at this address.
  };
  // This is a time in which the guest has never caught up with its allowance.
  struct Burst {
    Clock::time_point since, last;
    Clock::duration excess{};
    u64 accesses = 0;
  };

  SharingFilter filter_;
  bool has_slots_ = false;  // The program has nothing of its own at their addresses.
  bool is_inherited_ = false;
  std::atomic<bool> is_on_ = false;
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
