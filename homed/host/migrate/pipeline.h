// SPDX-License-Identifier: Apache-2.0
// The one sequence of steps that every move takes: out of home, on to another node, and back home.
//
//   prepare    The destination agrees and gets what can be sent while the process runs.
//   freeze     The source stops the process and captures it.
//   transfer   The destination gets the rest.
//   commit     The destination takes over.
//
// A failure of any step lets the process go on where it was.
#pragma once

#include <nlohmann/json_fwd.hpp>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "homed/host/memory/pages.h"
#include "homed/host/memory/segments.h"
#include "homed/host/memory/throttle.h"
#include "homed/host/platform/messages.h"
#include "homed/host/store/files.h"
#include "lib/base/error.h"

namespace omig::host {

// What a running process needs from the node that it goes to.
struct Offer {
  MoveRequest request;
  FileCatalogue* files = nullptr;  // The source owns it.
  std::vector<image::Vma> vmas;
  bool from_home = false;  // The deputies will connect from this node.
  bool recovers = false;   // The target must keep it able to continue at home at any moment.
};

// A frozen process, but for its pages.
struct Snapshot {
  image::Image image;
  SegmentReader segments;
  bool has_untracked_writes = false;  // Pages that were sent ahead may have changed without losing their marks.
  std::vector<MapsLine> maps;         // Mappings::lines, which saves reading them again. It may be empty.
};

// Where a deputy reaches the host that is to serve its guest.
struct Route {
  Endpoint at;
  std::array<u8, wire::kTokenBytes> token{};
  std::string node;
};

inline std::unexpected<Error> cannot_use_ipv6(const std::string& node) {
  return failure(ErrorCode::unfit_for_program,
                 "it was started under a release of omig without IPv6, which " + node + " needs; start it again");
}

// A process that is about to move: a native program at home, or a guest.
class MoveSource : public Pausable {
 public:
  // Returns a thread of the process, as this kernel numbers it, through which its memory can be read.
  virtual pid_t pid() const = 0;
  virtual Expected<Offer> offer() = 0;
  // Slow steps call this often. A process that offer() has paused only for speed runs again after some time.
  virtual void end_overdue_pause() {}
  // Keeps the process from growing until track_writes(), if this source can.
  virtual Expected<> hold() { return {}; }
  // Starts to record writes to the prepared areas. With a tracker that has not started, pages are compared.
  // Without any, they are sent when the process is frozen.
  virtual Expected<std::optional<WriteTracker>> track_writes(std::span<const Preparation> prepared) = 0;
  // After a failure the process runs, and resume() is not called.
  virtual Expected<Snapshot> freeze() = 0;
  // Returns true if the frozen process has /proc/self/mem open.
  virtual bool has_memory_file() { return false; }
  // Tells the deputies to link to another host. From here on they decide whether the move happens.
  virtual Expected<> redirect(const Route& route) = 0;
  // Returns the deputies' decision after redirect(), or nothing while there is none.
  virtual std::optional<bool> has_left() = 0;
  // Lets the frozen process go on where it is.
  virtual void resume() = 0;
  // Gives up the process, which now runs elsewhere.
  virtual void finish() = 0;
};

// Another node, or the process' home.
class MoveDestination {
 public:
  virtual ~MoveDestination() = default;

  virtual Expected<> prepare(MoveSource& source, PageStatistics* sent) = 0;
  virtual Expected<> transfer(MoveSource& source, const Snapshot& snapshot, PageStatistics* sent) = 0;
  virtual Expected<> commit(MoveSource& source) = 0;
  // Returns how long the target took to find or receive the mapped files, which it keeps for later moves.
  virtual double files_ms() const { return 0; }
  // Returns for how long prepare() has already kept the process frozen.
  virtual double frozen_ms() const { return 0; }
};

struct MoveFigures {
  double freeze_ms = 0;
  double total_ms = 0;
  u64 bytes = 0;  // Includes ahead_bytes.
  double ahead_ms = 0;
  double files_ms = 0;      // Is part of ahead_ms.
  u64 ahead_bytes = 0;      // Sent while the process still ran.
  u64 link_bytes = 0;       // What was left of `bytes` after compression.
  u64 memory_bytes = 0;     // Its size, if pages were sent ahead.
  u64 anonymous_bytes = 0;  // The scheduler foresees the time of a move by this part of it.
  u64 mapped_files = 0;     // Only a move from home counts them.
};

Expected<MoveFigures> run_move(MoveSource& source, MoveDestination& destination);

// The answer to homed's order to move a process.
nlohmann::json move_report(const Expected<MoveFigures>& result);

}  // namespace omig::host
