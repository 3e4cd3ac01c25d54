// SPDX-License-Identifier: Apache-2.0
// The large memory of a guest on its way home, ahead of the rest (homecoming.h).
//
// Home first maps the guest's large areas and drops whatever else it has. Of the pages that it still has there, only
// those travel whose digests differ. A guest that can run on does so meanwhile, and its pages use a link of their own.
#pragma once

#include "homed/host/migrate/deputy_pages.h"
#include "homed/host/migrate/guest_source.h"
#include "homed/host/net/channel.h"
#include "lib/image/layout.h"

namespace omig::host {

// Where new threads of a deputy link to.
struct DeputyEntrance {
  Doorway& door;
  std::function<bool(milliseconds)> await_port;  // See Births.
};

class HomePreCopy {
 public:
  // With `needs_room` nothing is sent to a home that lacks the memory for the guest.
  HomePreCopy(GuestSource& source, const DeputyEntrance& entrance, bool needs_room, PageStatistics* sent)
      : source_(source), guest_(source.guest()), entrance_(entrance), needs_room_(needs_room), sent_(sent) {}

  // Returns true if the guest gains by this class, and its home can take part.
  static bool suits(const Guest& guest);

  // This sends nothing if the guest has to stop for a call, or if its deputy cannot get another thread.
  Expected<> send_while_running();
  // The guest is frozen. Afterwards HomeMemory::copy says what home has.
  Expected<> finish();

 private:
  Expected<> check_room(Deputy& deputy);
  Ranges choose_areas() const;
  void keep_within_limits(Deputy& deputy);
  Expected<> stream(DeputyLink& link, WriteTracker tracker);
  image::LayoutPlan plan_areas() const;
  void discard_all_but(DeputyLink& deputy, const Ranges& wanted);
  Ranges reusable(const image::LayoutPlan& plan) const;
  void map_areas(Deputy& deputy, const image::LayoutPlan& plan);
  void learn_of_kept_pages(DeputyLink& deputy, DeputyPages& pages, const Ranges& ranges);

  GuestSource& source_;
  Guest& guest_;
  HomeMemory& home_ = guest_.home_memory;
  const DeputyEntrance& entrance_;
  bool needs_room_;
  PageStatistics* const sent_;
  Ranges areas_;
  bool was_dirty_ = false;
  std::optional<PreCopy> pre_copy_;
};

}  // namespace omig::host
