// SPDX-License-Identifier: Apache-2.0
// Locks and queues load the same words of remote memory after the same steps, where a step is a forwarded call or an
// access. So each step takes along the loads that have followed it before, and home executes them right behind it
// (docs/internals/shared-memory.md). This class belongs to whoever its thread stands still for.
#pragma once

#include <map>

#include "homed/host/files/news.h"
#include "homed/host/files/outbox.h"
#include "homed/host/net/deputy.h"
#include "homed/host/shared/remote_memory.h"

namespace omig::host {

class LoadPrefetch {
 public:
  struct Step {
    u64 place = 0;         // This is the address of an instruction, or the number of a call.
    u64 address = 0;       // For a call this is its first argument.
    u64 loaded_bytes = 0;  // This is 0 unless it only loads.

    auto operator<=>(const Step&) const = default;  // NOLINT(modernize-use-nullptr): The check misreads this.
  };

  LoadPrefetch(const News& news, const Outbox& outbox, const RemoteMemory& remote)
      : news_(news), outbox_(outbox), remote_(remote) {}

  // The thread takes this step. Returns the value if it is a load that home has executed already.
  std::optional<u64> begin(const Step& step);
  // Returns the call that is to follow the step to home. The outbox must be flushed after this.
  std::optional<DeputyCall> request();
  // Takes the result of that call. The step's reply must count as news exactly once.
  void accept(long result);

 private:
  static constexpr size_t kMostLoads = 6;
  using Context = std::pair<Step, Step>;
  struct Load {
    Step step;
    u64 value = 0;
  };
  struct Place {
    u64 address = 0, bytes = 0;
  };

  const News& news_;
  const Outbox& outbox_;
  const RemoteMemory& remote_;
  bool is_engine_able_ = true;
  Context latest_{Step{}, Step{}};
  std::map<Context, Step> next_loads_;

  std::vector<Load> loads_;  // The first `arrived_` have their values, and the thread has used `taken_` of those.
  size_t arrived_ = 0, taken_ = 0;
  Observation seen_;
  u64 posted_calls_ = 0;
  std::array<Place, 2 * kMostLoads> places_{};
  std::array<u8, 2 * kMostLoads * sizeof(u64)> gathered_{};
};

}  // namespace omig::host
