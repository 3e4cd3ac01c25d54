// SPDX-License-Identifier: Apache-2.0
// The pages of shared memory that one guest has borrowed from home (docs/internals/lending.md). Any thread may use this
// class, but only the functions that say so never wait for the network.
#pragma once

#include <atomic>
#include <deque>
#include <mutex>

#include "homed/host/net/deputy.h"
#include "homed/host/shared/local_pages.h"
#include "lib/link/lending.h"

namespace omig::host {

class BorrowedPages {
 public:
  using Ask = std::function<lending::Grant(const lending::Wish&)>;
  // This is called when bytes have come from home, before any thread can see them.
  using OnArrival = std::function<void()>;
  enum class Outcome {
    done,
    later,   // Somebody else has the page, or home cannot be reached.
    failed,  // Only home can execute the access.
  };

  // This is called before the guest runs.
  void adopt(LocalPages pages, Ask ask);

  // These three never wait.
  bool is_on() const { return is_on_; }
  bool is_dirty() const { return is_dirty_; }
  // Returns true if the deputy may not use all of these bytes, because they may be lent to somebody.
  bool guards(u64 address, u64 bytes) const;

  std::vector<lending::Extent> views() const;
  bool has_copy_of(u64 address) const;
  // Returns true if the guest got to this address by going through memory in order, and was not here just before.
  bool continues_stream(u64 address) const;

  // After success the guest's access either works, or faults on a page that guards() no longer names.
  Outcome borrow(Deputy& home, u64 address, bool writes, const OnArrival& on_arrival);
  // These ask once. After success guards() is false for these bytes, or for all.
  bool keep_at_home(u64 address, u64 bytes);
  bool ask_for_end();

  // Home gets all that the guest has written. After a failure the guest must not go on.
  bool write_back(Deputy& home);
  // Returns false if write_back() must come first.
  bool give_back(const lending::Recall& recall);
  // Nothing is lent any more, to anybody.
  void end();
  // Returns false unless the range consists of whole views and other memory.
  bool unmap(Range range);

 private:
  // The following need `transfer_` to be held.
  std::vector<Range> by_view(const Ranges& ranges) const;
  lending::Wish wish_for(u64 address, bool writes) const;
  bool fetch(Deputy& home, Range range, const OnArrival& on_arrival);
  bool make_writable(Range range);
  void note_fault(u64 address, Range got);

  // Takes the answers that are no loans, and returns true if it was one of those.
  bool take_permission(const lending::Grant& grant);

  Ask ask_;
  std::atomic<bool> is_on_ = false, is_dirty_ = false;

  mutable std::mutex transfer_;  // Protects the following fields, also while pages travel.
  LocalPages pages_;
  Ranges present_, owned_, dirty_;  // Each contains the next.
  u64 last_recall_ = 0;
  std::deque<Range> streams_;  // These are the ranges that the latest faults have got.
  std::deque<u64> faults_;     // These are the pages that they needed.

  mutable std::mutex mutex_;  // Protects guarded_.
  Ranges guarded_;
};

}  // namespace omig::host
