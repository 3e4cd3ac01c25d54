// SPDX-License-Identifier: Apache-2.0
// Between the two halves of libomig.so: its constructor, and its functions of CPU time.
#pragma once

#include "lib/base/types.h"

namespace omig {

struct LedgerPath {
  char text[128];
};
// STATE/usage/PID of the calling process. False: it has none.
bool find_own_ledger(LedgerPath* path);
struct SocketPath {
  char text[128];
};
// Gives homed's control socket, or returns false if the process has none.
bool find_control_socket(SocketPath* path);
// The constructor calls this for the functions that start programs (exec.cpp).
void prepare_for_exec(char** environment);

}  // namespace omig
