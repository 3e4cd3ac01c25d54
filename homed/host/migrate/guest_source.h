// SPDX-License-Identifier: Apache-2.0
// A guest as the source of a move: home, on to another node, or into an image at home.
//
// Signals stay pending at home from just before the freeze. The guest stays frozen until the other side has all of it,
// and any failure before that lets it go on here.
#pragma once

#include <map>

#include "homed/host/migrate/pipeline.h"
#include "homed/host/process/guest.h"

namespace omig::host {

inline std::unexpected<Error> guest_ended() { return failure(ErrorCode::no_guest, "it has ended"); }

// A smaller guest is copied in less time than it takes to begin a pre-copy.
inline constexpr u64 kLargeGuestBytes = 16 << 20;

class GuestSource final : public MoveSource {
 public:
  // `freezes` is locked while the guest is frozen, because a tracer can freeze only one guest at a time.
  GuestSource(Guest& guest, const EngineHead& engine, std::mutex& freezes, u64 may_grow_bytes)
      : guest_(guest), engine_(engine), freezes_(freezes, std::defer_lock), may_grow_bytes_(may_grow_bytes) {}

  pid_t pid() const override { return guest_.lead(); }
  Expected<Offer> offer() override;
  Expected<std::optional<WriteTracker>> track_writes(std::span<const Preparation> prepared) override;
  bool pause() override;
  void unpause() override;
  Expected<Snapshot> freeze() override;
  bool has_memory_file() override;
  Expected<> redirect(const Route& route) override;
  std::optional<bool> has_left() override { return true; }  // redirect() has waited for the decision.
  void resume() override;
  void finish() override { guest_.kill(); }

  void note_goes_home() { goes_home_ = true; }
  u64 may_grow_bytes() const { return may_grow_bytes_; }
  // Returns false if it has so little room that it must stand still while its memory travels.
  bool may_run_on() const { return may_grow_bytes_ >= kLargeGuestBytes; }
  // Freezes the guest for as long as `work` takes.
  Expected<> while_frozen(const std::function<void()>& work);
  // The guest must be frozen.
  WriteTracker start_tracker(const Ranges& areas);

  Guest& guest() { return guest_; }
  // These are in the order of the snapshot's. The guest may be killed at any moment, and has none itself then.
  const Guest::Threads& threads() const { return threads_; }

 private:
  bool maps_only_offered_files(const image::Image& image) const;

  Guest& guest_;
  const EngineHead& engine_;
  std::unique_lock<std::mutex> freezes_;
  const u64 may_grow_bytes_;
  bool goes_home_ = false;
  std::optional<FileCatalogue> offered_;  // It is a copy, for workers use the guest's meanwhile.
  Guest::Threads threads_;
  std::map<pid_t, u64> faults_by_thread_;  // The last pause() has seen these.
};

// Only the tracer may call the following.

Expected<> check_can_stop(const Guest& guest);
// Stops all threads. After a failure some may have stopped, and need unfreeze_guest() too.
Expected<> freeze_guest(Guest& guest);
void unfreeze_guest(Guest& guest);
// Reads a frozen guest, but for its pages. `threads` begins with its lead. Afterwards each could go on.
Expected<image::Image> capture_guest(Guest& guest, const Guest::Threads& threads, const EngineHead& engine);

}  // namespace omig::host
