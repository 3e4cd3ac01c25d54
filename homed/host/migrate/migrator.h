// SPDX-License-Identifier: Apache-2.0
// Moves the guests of one visit. Their pages may travel at the same time, but only one is frozen at a time.
#pragma once

#include "homed/host/migrate/home_pre_copy.h"
#include "homed/host/migrate/pipeline.h"
#include "homed/host/migrate/remote_destination.h"
#include "homed/host/process/guest.h"

namespace omig {
class RingPool;
}

namespace omig::host {

// A guest may grow by so much during a move, unless its node has said otherwise.
inline constexpr u64 kUsualGrowthBytes = 256 << 20;

class Migrator final : public Recaller {
 public:
  Migrator(VisitContext& context, const EngineHead& engine, RemoteOptions remote, DeputyEntrance entrance)
      : context_(context), engine_(engine), remote_(remote), entrance_(std::move(entrance)) {}

  // These block until the move has ended. A guest runs while its memory travels, until it has grown by
  // `may_grow_bytes`. `reason` is empty if it was told to go.
  Expected<MoveFigures> go_home(Guest& guest, u64 may_grow_bytes, const std::string& reason = {});
  Expected<MoveFigures> go_on(Guest& guest, const MoveTarget& to, u64 may_grow_bytes);
  // Gives home a new image, and lets the guest go on here.
  Expected<> renew_image(Guest& guest);
  // Returns the reason to go home if a file that the guest maps shared has changed (coherence/copy_checks.h).
  std::optional<std::string> check_copies(Guest& guest);
  // Returns false if the guest has written to those pages and cannot be frozen now.
  bool give_back(Guest& guest, const lending::Recall& recall);

  void recall_for_call(std::shared_ptr<Guest> guest, std::string reason, std::function<void()> freeze_begun) override;
  void checkpoint_for_call(std::shared_ptr<Guest> guest, std::function<void()> freeze_begun) override;
  void recall(std::shared_ptr<Guest> guest, std::string reason) override;

 private:
  Expected<MoveFigures> move_on(Guest& guest, const MoveTarget& to, u64 may_grow_bytes);
  void go_home_for_call(Guest& guest, const std::string& reason);
  void keep_recalling(const std::shared_ptr<Guest>& guest, const std::string& reason);
  void let_call_repeat(Guest& guest);

  VisitContext& context_;
  const EngineHead& engine_;
  const RemoteOptions remote_;
  const DeputyEntrance entrance_;
  std::mutex freezes_;
};

// Renews the images of protected guests (preload/engine/restart.cpp). Of large mappings only what was written since the
// last image travels. So an image is cheap, and one is made not only when its time has come but also soon after a side
// effect, for the program can go on only from an image that is newer than that.
class Protector {
 public:
  Protector(VisitContext& context, Migrator& migrator) : context_(context), migrator_(migrator) {}

  // Begins to watch the visit if this guest's job asks for protection. `has_image` says that home has one as of now.
  void protect(const Guest& guest, bool has_image);
  void change_job(Guest& guest, const std::string& job);

 private:
  struct Schedule {
    SteadyClock::time_point due, affordable;
    u64 effects_seen = 0;
    std::string last_failure;
  };
  void watch();
  void review(Guest& guest, Schedule& schedule);
  static bool is_due(const Guest& guest, Schedule& schedule);

  VisitContext& context_;
  Migrator& migrator_;
  std::once_flag started_;
  std::map<pid_t, Schedule> schedules_;  // Only the worker that watches uses this, once it has started.
};

}  // namespace omig::host
