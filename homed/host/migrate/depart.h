// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <nlohmann/json.hpp>
#include <string>

#include "lib/link/conversation.h"

namespace omig::host {

struct DepartOptions {
  pid_t pid = 0;
  Endpoint to;
  Ticket ticket;          // from its homed
  std::string node;       // the target's name, for messages
  std::string state_dir;  // of this node
  std::string home_name;
  u32 patience_s = 0;          // wire::Hello
  bool multipath = false;      // links by MPTCP
  std::string job;             // what its user said of it (lib/cluster/job.h), for the target
  u64 may_grow_bytes = ~0ull;  // while its memory is sent ahead; then it is frozen
};

struct MoveReport {
  bool ok = false;
  std::string reason;
  std::string code;  // of a refusal that is the target's (lib/cluster/unfit.h)
  double freeze_ms = 0;
  double total_ms = 0;
  u64 bytes = 0;        // with those sent ahead
  double ahead_ms = 0;  // while it still ran
  u64 ahead_bytes = 0;
  nlohmann::json to_json() const;
};

// Moves a native program of this node away. Two-phase: whatever happens before the visited node's host has confirmed,
// the program runs on where it was.
MoveReport depart(const DepartOptions& options);

}  // namespace omig::host
