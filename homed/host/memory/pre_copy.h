// SPDX-License-Identifier: Apache-2.0
// Sends the large memory of a process while it runs, in rounds, until little is left for the freeze.
//
// Where the kernel tracks writes (pages.h), a round sends the pages that have lost their marks. Elsewhere it reads all
// pages and sends those whose digests have changed, and so does a last round when the process is frozen.
#pragma once

#include <map>

#include "homed/host/memory/page_batch.h"
#include "homed/host/memory/page_digests.h"
#include "homed/host/memory/throttle.h"

namespace omig::host {

// The target has zeros in the areas unless assume() says otherwise.
class PreCopy {
 public:
  // Pages are compared unless the tracker has started.
  PreCopy(Ranges areas, WriteTracker tracker, PageStatistics* statistics);

  const Ranges& areas() const { return areas_; }
  bool tracks_writes() const { return !tracker_.areas.empty(); }
  // Returns true if finish() has to compare some pages although writes are tracked.
  bool doubts_marks() const { return !doubtful_.empty(); }

  // Before the first round: the target has a page with this digest, made with this key.
  const PageDigests::Key& digest_key() const { return digests_.key(); }
  void assume(u64 address, const wire::PageDigest& digest);

  // The process shares most pages there with relatives, and should go on doing so.
  void note_shared(Ranges areas) { shared_ = std::move(areas); }

  struct Running {
    pid_t pid = 0;
    Throttle& throttle;
    u64 may_grow_bytes = 0;  // The rounds end if it grows by more.
  };
  // These return false if the target has failed. The first sends a part of the areas once, before all rounds.
  bool send_early(const Running& process, const Ranges& part, PageTarget& target);
  bool send_rounds(const Running& process, PageTarget& target);
  // The process is frozen. Afterwards copy() tells what the target has.
  bool finish(pid_t pid, PageTarget& target, bool has_untracked_writes);
  const SentPages& copy() const { return copy_; }

 private:
  class Round;
  bool is_needed(u64 address, std::span<const u8> page);

  WriteTracker tracker_;
  const Ranges areas_;
  PageStatistics* const statistics_;
  PageDigests digests_;
  SentPages copy_;
  Ranges shared_, sent_early_;
  // A direct read may have held these pages when they were marked, and have filled them since. Or the first round has
  // not reached them, so that their marks may be those of an earlier attempt.
  Ranges doubtful_;
  std::map<u64, bool> direct_mounts_;
  u64 bytes_per_look_ = 0;  // So much is marked before the descriptors are examined again.
  bool is_last_round_ = false;
  bool has_lost_marks_ = false;  // A scan has failed, and may have marked pages without naming them.
};

// Returns the pages of these areas that the process has, in memory or in swap. If that cannot be told, it has all.
Ranges pages_in(pid_t pid, const Ranges& areas);

}  // namespace omig::host
