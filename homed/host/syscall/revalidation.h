// SPDX-License-Identifier: Apache-2.0
// An answer about one file is news, which ends all observations. So its round trip also renews those that are in use.
//
// Home executes the calls one after another, and a writer may get in between. The guest could then see a later state of
// one file and an earlier one of the next. So an observation is renewed only if home finds it unchanged behind the
// question, and all of them held when that was answered.
#pragma once

#include <deque>

#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {

// The table must not be locked when a method is called.
class Revalidation {
 public:
  // Both nodes hash the windows, so those that do not fit into `most_hashed_bytes` are left out.
  Revalidation(Request& request, u64 most_hashed_bytes);

  void add_windows(HomeFd fd, const FilePtr& file);
  // Adds the file's status, end and credit too.
  void add(HomeFd fd, const FilePtr& file);

  // The question's own calls go between these.
  std::vector<DeputyCall> calls_before();
  void append_calls_behind(std::vector<DeputyCall>* calls);
  // `seen` is the observation of the question's answer.
  void finish(const Observation& seen) const;

 private:
  struct Status {
    HomeFd fd;
    FilePtr file;
    bool may_be_regular = false;
    wire::Description description;
    struct stat again{};

    bool is_unchanged() const;
  };
  struct Windows {
    FilePtr file;
    wire::FileDigestRequest compared;
    std::array<wire::PageDigest, ReadWindow::kMostBlocks> found{};

    bool is_unchanged(const ReadWindow& window) const;
  };

  bool lock_number(HomeFd fd, const FilePtr& file);

  Request& request_;
  std::vector<NumberLocks::Lock> numbers_;
  u64 hashable_bytes_;
  // The calls point into these, so their elements must not move.
  std::deque<Status> statuses_;
  std::deque<Windows> windows_;
};

// Returns the call that has the deputy describe a descriptor.
DeputyCall describing_call(HomeFd fd, wire::Description* description);

}  // namespace omig::host::cached
