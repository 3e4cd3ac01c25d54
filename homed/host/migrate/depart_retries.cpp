// SPDX-License-Identifier: Apache-2.0
#include <fmt/format.h>

#include "homed/host/fault.h"
#include "homed/host/migrate/depart.h"

namespace omig::host {

// A file that is mapped between the offer and the freeze (a program that is just starting) is offered in the next
// attempt. One that maps files all the time stands still for the last. Files that somebody writes to all the time are
// then shipped as anonymous memory.
Expected<MoveFigures> depart(const DepartOptions& options) {
  bool changed = false;
  for (u32 attempt = 1;; ++attempt) {
    if (options.to.ticket) fault_point("promised");
    const bool is_last = changed || attempt == kMoveAttempts;
    const Attempt retry = options.freezes_on_retry ? Attempt::frozen : Attempt::later;
    const Attempt kind = is_last ? Attempt::last : attempt == 1 ? Attempt::first : retry;
    Expected<MoveFigures> moved = attempt_departure(options, kind);
    if (moved || attempt == kMoveAttempts) return moved;
    const Error& error = moved.error();
    if (error.code != ErrorCode::mappings_changed && error.code != ErrorCode::file_changed) return moved;
    changed |= error.code == ErrorCode::file_changed;
    fmt::print(stderr, "omig-host: the move of {} to {} begins anew ({})\n", options.pid, options.to.node,
               error.message);
  }
}

}  // namespace omig::host
