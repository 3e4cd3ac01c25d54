// SPDX-License-Identifier: Apache-2.0
// Writes to files, and closes behind them, that have returned in a protected guest. Home executes them together with
// the next checkpoint or the exit, so it has both or neither. Any thread may use this class.
#pragma once

#include "homed/host/files/guest_cache.h"

namespace omig::host {

// Has home keep this frame until the stage is carried out (preload/engine/stage.cpp).
using StageFrame = std::function<bool(wire::Type, std::span<const u8>)>;

class HeldCalls {
 public:
  using Clock = std::chrono::steady_clock;

  explicit HeldCalls(GuestCache& cache) : cache_(cache) {}

  // The first argument is a descriptor of this file. Returns false if the call cannot be held now.
  bool add(const struct stat& file, wire::PostedCall call, std::span<const u8> bytes = {});
  void set_accepting(bool accepts);

  bool is_empty() const;
  bool concerns(const struct stat& file) const;
  bool has_close() const;
  Clock::duration age() const;
  // Returns the errno of a failure that may have hit this file, once.
  int take_error(const struct stat& file);

  // The guest must stand still for these three.
  bool stage(const StageFrame& send) const;
  void note_executed(int error);
  // Has them executed without a checkpoint.
  void post();

 private:
  using Inode = std::pair<dev_t, ino_t>;
  struct Held {
    wire::PostedCall call;
    std::vector<u8> bytes;
  };

  GuestCache& cache_;
  mutable std::mutex mutex_;  // Protects the following fields.
  std::vector<Held> calls_;
  std::set<Inode> files_;
  std::set<i32> closed_;
  std::map<Inode, int> errors_;
  u64 bytes_ = 0;
  Clock::time_point since_;
  bool accepts_ = true;
};

}  // namespace omig::host
