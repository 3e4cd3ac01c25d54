// SPDX-License-Identifier: Apache-2.0
// Has home make the deputy of a new thread, and spare ones with it (thread_burst.h). One worker uses this class while
// the creator stands still.
#pragma once

#include "homed/host/process/guest.h"

namespace omig::host {

bool may_have_spare_deputies(const Guest& guest);

class DeputyBatch {
 public:
  explicit DeputyBatch(GuestThread& creator) : creator_(creator) {}

  // Returns the reply for the new thread's own deputy, or nothing if the creator's is gone.
  std::optional<wire::Reply> request();
  // Makes the spare deputies idle ones. Returns false if a link has not come.
  bool collect_spares(const std::function<std::optional<Arrival>(HomeTid)>& await_link);

 private:
  size_t choose_size();

  GuestThread& creator_;
  Guest& guest_ = *creator_.guest;
  const u64 lineage_ = creator_.lineage;
  const SteadyClock::time_point began_ = SteadyClock::now();
  std::optional<IdleDeputies::Making> making_;
  std::vector<HomeTid> spares_;
  bool is_at_limit_ = false;
};

}  // namespace omig::host
