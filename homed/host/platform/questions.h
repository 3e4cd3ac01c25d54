// SPDX-License-Identifier: Apache-2.0
// What the target of a move asks its source, after the offer, if its machine is unlike the program's home. Nothing is
// asked between nodes that share a kernel, and a host remembers the answers that cannot change.
#pragma once

#include <memory>
#include <vector>

#include "homed/host/platform/cpuid_table.h"
#include "homed/host/platform/messages.h"
#include "lib/base/error.h"

namespace omig::host {

// This is the source's side. `pid` is the process as its kernel knows it.
nlohmann::json answer_question(const nlohmann::json& question, const MoveRequest& request, pid_t pid);

class Questions {
 public:
  Questions(Conversation& source, const MoveRequest& request) : source_(source), request_(request) {}

  Expected<std::shared_ptr<const std::vector<u8>>> home_vdso();
  Expected<std::shared_ptr<const CpuidTable>> home_cpuid();
  // Returns the level under which the program was started, or an empty text.
  Expected<std::string> baseline();

  struct ClockOffset {
    i64 ns = 0;        // The program's CLOCK_MONOTONIC is so far ahead of this node's.
    i64 error_ns = 0;  // This is half of the shortest round trip.
  };
  Expected<ClockOffset> clock_offset();

 private:
  Expected<nlohmann::json> ask(const char* subject);

  Conversation& source_;
  const MoveRequest& request_;
};

}  // namespace omig::host
