// SPDX-License-Identifier: Apache-2.0
// Starts and stops a homed on this machine for `omctl cluster up` and `omctl slurm`. A node is its state directory.
#pragma once

#include <optional>
#include <string>

#include "lib/base/error.h"
#include "lib/client/client.h"

namespace omig::deploy {

struct NodeOptions {
  u32 id = 1;
  std::string name;        // If it is empty, homed takes the host name.
  std::string address;     // With 0.0.0.0, homed chooses.
  u16 preferred_port = 0;  // A free port is used if this is 0 or taken.
};

// Asks the node's homed. A refusal is an error, and so is a homed that does not run, with ErrorCode::node_down.
Expected<Json> ask_node(const std::string& dir, const Json& request, milliseconds timeout = kTellTimeout);

// Creates a private directory in `parent`, or in $TMPDIR or /tmp if that is empty.
Expected<std::string> make_node_dir(const std::string& parent = "");

// Returns once homed is ready.
Expected<> start_node(const std::string& dir, const NodeOptions& options);

// Starts homed at the address that leads to the token's node, and joins that. Returns the address and port.
Expected<std::string> start_and_join(const std::string& dir, NodeOptions options, const std::string& token);

// Sends the guests home and leaves the cluster. It fails if a guest may still be here.
Expected<> drain_node(const std::string& dir);

// Ends homed with its hosts and movers, and waits for that. Guests that are still here are lost.
void stop_node(const std::string& dir);

// Stops the node and removes its directory.
Expected<> remove_node(const std::string& dir);

}  // namespace omig::deploy
