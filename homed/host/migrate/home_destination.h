// SPDX-License-Identifier: Apache-2.0
// Home as the destination of a guest: for good, or as an image from which it can go on there if this node is lost.
#pragma once

#include "homed/host/migrate/home_pre_copy.h"

namespace omig::host {

class Homecoming;

class HomeDestination final : public MoveDestination {
 public:
  // `reason` says why the guest goes by itself, and is empty if it was told to. `omctl why` shows it later.
  HomeDestination(GuestSource& source, std::string reason, const DeputyEntrance& entrance);
  ~HomeDestination() override;

  Expected<> prepare(MoveSource& source, PageStatistics* sent) override;
  Expected<> transfer(MoveSource& source, const Snapshot& snapshot, PageStatistics* sent) override;
  Expected<> commit(MoveSource& source) override;

 private:
  GuestSource& source_;
  const std::string reason_;
  const DeputyEntrance& entrance_;
  std::optional<HomePreCopy> ahead_;
  std::unique_ptr<Homecoming> homecoming_;
};

// Gives home a new image of a frozen guest: the way home without its last word.
Expected<> send_image_home(GuestSource& source, const Snapshot& snapshot, PageStatistics* sent);

// These two are for a guest that has just left home and does not run yet. Home's copy of its memory is given back, at
// once or when its kernel needs it, or it is kept as the first image. With signals pending that image is not complete.
void discard_home_memory(Guest& guest);
void keep_home_memory(Guest& guest, bool complete);

}  // namespace omig::host
