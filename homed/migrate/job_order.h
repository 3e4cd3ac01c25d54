// SPDX-License-Identifier: Apache-2.0
// Makes a change of a process' job known beyond homed's memory.
#pragma once

#include "homed/daemon.h"

namespace omig {

// Stores the job, and tells it to the process' host if it is away. Returns false if that has not taken it.
inline awaitable<bool> publish_job(Daemon& d, pid_t pid) {
  constexpr milliseconds kHostLimit{5'000};
  d.processes.store();
  const auto found = d.processes.all().find(pid);
  if (found == d.processes.all().end() || found->second.where != Where::away) co_return true;
  const HostAddress host{found->second.host, found->second.token};
  const Json order{{"op", "job"}, {"pid", pid}, {"job", cluster::text_of(found->second.job)}};
  const auto told = co_await d.callbacks.command(host, order, kHostLimit);
  co_return told.has_value() && field(*told, "ok", false);
}

}  // namespace omig
