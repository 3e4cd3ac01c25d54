// SPDX-License-Identifier: Apache-2.0
// What the parts of one visit share. A visit is a program that has arrived, and the children that it has forked since.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "homed/host/net/event_loop.h"
#include "homed/host/ptrace/tracer.h"
#include "lib/wire/link.h"

namespace omig {
class RingPool;
}

namespace omig::host {

class Adaptation;
class Guest;
class NameCache;
class PagedFiles;
class ProcessTable;

// The way in which other parts have a guest taken home.
class Recaller {
 public:
  virtual ~Recaller() = default;
  // One attempt, for a call that only home can execute. `freeze_begun` runs as soon as a thread that stops stays
  // stopped. If the attempt fails, the threads go on and that call is issued again.
  virtual void recall_for_call(std::shared_ptr<Guest> guest, std::string reason,
                               std::function<void()> freeze_begun) = 0;
  // The same for a call that needs a checkpoint first. The guest goes home only if it cannot have one.
  virtual void checkpoint_for_call(std::shared_ptr<Guest> guest, std::function<void()> freeze_begun) = 0;
  // Tries until the guest is at home or has ended.
  virtual void recall(std::shared_ptr<Guest> guest, std::string reason) = 0;
};

struct VisitFacts {
  std::string node;   // This is the visited node's name.
  std::string store;  // The host keeps files and hashes in this directory.
  std::string home_name;
  u32 home_uid = 0;
  std::shared_ptr<Adaptation> adaptation;
  u32 moves = 0;                // This arrival is included.
  u32 version = 0;              // This is the deputy's (lib/wire/versions.h).
  i64 monotonic_offset_ns = 0;  // These are home's clocks minus ours.
  i64 boottime_offset_ns = 0;
  bool may_cache = false;  // Its home allows that.
  u32 groups_digest = 0;   // See MoveRequest.
  std::vector<u64> quota_free_devices;
  std::array<u8, wire::kTokenBytes> token{};

  // A deputy remembers the last call that it was told to abort, so different visits must use different numbers.
  u64 first_seq() const { return static_cast<u64>(moves) << 32; }
};

struct VisitContext {
  VisitFacts facts;
  Executor executor;
  Tracer& tracer;
  ProcessTable& processes;
  Recaller& recaller;
  PagedFiles* paged_files = nullptr;
  RingPool* rings = nullptr;
  NameCache* names = nullptr;  // It is null if caching is off at either node.
};

}  // namespace omig::host
