// SPDX-License-Identifier: Apache-2.0
// The part of `ps` that only other nodes know: the state and load of processes that run there.
#pragma once

#include "homed/api/operation_table.h"
#include "homed/daemon.h"

namespace omig::api {

class RemoteProcesses {
 public:
  // Adds the operation "running" for other nodes.
  explicit RemoteProcesses(Daemon& daemon);
  RemoteProcesses(const RemoteProcesses&) = delete;
  RemoteProcesses& operator=(const RemoteProcesses&) = delete;

  // Gives each process in `answer` that is away the state and load of its guest. If the request has "all", it also adds
  // the asker's processes whose home is another node.
  awaitable<void> complete(Json& answer, const Request& request);

 private:
  // Lists what runs here: the guests from the node `asker`, and the processes of the user whom `question` may name.
  Json running(const std::string& asker, const Json& question) const;

  Daemon& d_;
};

}  // namespace omig::api
