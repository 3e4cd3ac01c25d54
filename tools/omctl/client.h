// SPDX-License-Identifier: Apache-2.0
// omctl's end of homed's control socket (lib/client), and the lines it says when that gives nothing.
#pragma once

#include <sys/socket.h>

#include "lib/client/client.h"
#include "tools/omctl/output.h"

namespace omig {

// Asks homed; nothing, and the one line said, if there is no answer. A refusal is an answer.
std::optional<Json> ask_homed(const Json& request, milliseconds timeout = kTellTimeout);
// For long work: shows how far it is ("WHAT: 3 moved, 2 left") where somebody looks, until the answer comes.
std::optional<Json> ask_for_work(Json request, const char* what);
// Returns the pid and the user of the homed at the other end. The pid is 0 if it is not visible from here.
ucred homed_process(const Client& client);
// Returns the nodes that homed lists, and those that it only remembers as lost. Forgotten ones are left out.
// One that runs but refuses this node has the reason under "refusal".
std::vector<Json> expected_nodes(const Json& answer);
// Says an answer's reason. Returns the exit status.
int refused(const Json& answer);

// "omctl: no homed at ..." on stderr, or what else keeps us from it (`error`: of Client::connect).
void say_no_homed(int error);
// Returns the same as the beginning of a sentence.
std::string why_no_homed(int error);
// After an answer that did not come: whether homed has ended or hangs.
void say_no_answer(const Client& client);
// The answer's reason on stderr, in one line.
void say_reason(const std::string& reason);

}  // namespace omig
