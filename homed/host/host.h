// SPDX-License-Identifier: Apache-2.0
// A host: the process that serves the guests of one user of one home node. It outlives single guests, and its homed
// (docs/internals/host.md).
#pragma once

#include <array>
#include <string>
#include <vector>

#include "lib/base/types.h"
#include "lib/os/fd.h"

namespace omig::host {

struct HostOptions {
  Fd listener;                 // homed connects here.
  std::array<u8, 32> token{};  // With it, homed gives orders about all guests of this host.
  std::vector<Fd> groups;      // These are cgroup.procs of the cgroups for its guests.
  std::string store;           // This directory is for the files and hashes of its user.
  std::string node;
  std::string address;  // Deputies reach it at this address and port, which are homed's.
  std::string home;
  i64 uid = -1;  // This is its user's at home. A host without one takes a single process.
};

// Gives up root and all that serving does not need, and serves until it is retired and has no guest left.
[[noreturn]] void run_host(HostOptions options);

}  // namespace omig::host
