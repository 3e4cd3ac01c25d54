// SPDX-License-Identifier: Apache-2.0
// Tells the node where a process runs of a change of its job.
#pragma once

#include "homed/daemon.h"

namespace omig {

// Returns false if the process is away and its host has not taken the order.
inline awaitable<bool> tell_job_to_host(Daemon& d, pid_t pid) {
  constexpr milliseconds kHostLimit{5'000};
  const auto found = d.processes.all().find(pid);
  if (found == d.processes.all().end() || found->second.where != Where::away) co_return true;
  const HostAddress host{found->second.host, found->second.token};
  const Json order{{"op", "job"}, {"pid", pid}, {"job", cluster::text_of(found->second.job)}};
  const auto told = co_await d.callbacks.command(host, order, kHostLimit);
  co_return told.has_value() && field(*told, "ok", false);
}

}  // namespace omig
