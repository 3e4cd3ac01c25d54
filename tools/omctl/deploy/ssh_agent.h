// SPDX-License-Identifier: Apache-2.0
// The other machine's part of `omctl cluster up` and `down`: a shell script that finds or unpacks omctl there, and the
// agent, which is that omctl. The script comes on ssh's stdin, so that no command line shows the token.
#pragma once

#include <string>
#include <string_view>

#include "lib/client/client.h"

namespace omig::deploy {

// `omctl cluster --agent-1 check|start|stop`. The number changes if an installed omctl could misunderstand its order.
inline constexpr std::string_view kAgentOption = "--agent-1";

// Every login shell understands this command. It executes the first line of its input.
inline constexpr const char* kScriptReader = "sh -c 'IFS= read -r script && eval \"$script\"'";

// Prints a marked line that is the same under all names of a machine. Containers share a kernel, but not a network.
inline constexpr const char* kIdentifyScript =
    "echo; echo \"omig-machine $(cat /proc/sys/kernel/random/boot_id || uname -n) $(readlink /proc/self/ns/net)\"\n";

// These find the answers of the scripts among whatever a login prints. Without one, the result is empty or null.
std::string machine_in(const std::string& output);
Json started_node_in(const std::string& output);

// Returns the line that starts a node in a new directory of `parent`. The bundle must follow it. The order has `id`,
// `name`, `port` and `token`. A line of the output is JSON with `dir`, `omctl`, `copied`, `address` and
// `identity`.
std::string start_script(const Json& order, const std::string& parent);

// Returns the line that stops and removes the node that has given this answer.
std::string stop_script(const Json& started);
// The script prints this if homed had ended before, and so has not left the cluster.
inline constexpr const char* kHadEnded = "omig-had-ended";

int agent_main(const std::string& action);

}  // namespace omig::deploy
