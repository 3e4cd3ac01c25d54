// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <string>

#include "homed/host/migrate/pipeline.h"
#include "homed/host/migrate/remote_destination.h"
#include "homed/host/store/file_digest.h"

namespace omig::host {

class FrozenProcess;

struct DepartOptions {
  pid_t pid = 0;
  FrozenProcess* held = nullptr;  // The calling thread has stopped the process already.
  MoveTarget to;
  RemoteOptions remote;
  std::string state_dir;       // of this node
  std::string cache_dir;       // Hashes of files are kept here.
  DigestMethod digests;
  bool root_can_help = false;  // The caller has one user's rights, and root's mover takes what fails with needs_root.
  std::string home_name;
  u32 patience_s = 0;      // wire::Hello
  bool multipath = false;  // links by MPTCP
  bool may_cache = false;
  // A program that has mapped a file during its move stands still for all of the next attempt.
  bool freezes_on_retry = false;
  bool expects_sharing = false;  // An earlier run of its program has come home for a shared mapping.
  bool is_for_load = false;  // Nobody has asked for it, and memory is not short.
  std::vector<u64> quota_free_devices;
  std::vector<lending::Extent> borrowed;  // See MoveRequest.
  std::string job;         // what its user said of it (lib/cluster/job.h), for the target
};

// Moves a native program of this node away. Two-phase: whatever happens before the visited node's host has confirmed,
// the program runs on where it was. The calling thread must end after a failure: only that detaches a thread of the
// program that did not stop in time.
Expected<MoveFigures> depart(const DepartOptions& options);

// Fails as depart() would for lack of a ticket.
Expected<> check_ticket(const DepartOptions& options);

enum class Attempt {
  first,
  later,
  frozen,  // The process cannot map more files, because it stands still from the offer on.
  last,    // The same, and mapped files that others have changed since are sent as anonymous memory.
};

// depart() repeats this while the mapped files keep changing.
Expected<MoveFigures> attempt_departure(const DepartOptions& options, Attempt attempt);

}  // namespace omig::host
