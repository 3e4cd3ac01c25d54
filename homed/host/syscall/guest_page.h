// SPDX-License-Identifier: Apache-2.0
// Tells libomig.so what it needs for direct calls (lib/abi/direct_calls.h). Each function takes the trapped call that
// could have been one.
#pragma once

#include "homed/host/syscall/request.h"
#include "lib/abi/direct_calls.h"

namespace omig::host {

// This has the verdict give the guest its end of a channel, if there is one, at the call's descriptor.
void publish_write_channel(const Request& request, Fd end, Verdict* verdict);
void publish_realpath(const Request& request);
void publish_raise(const Request& request);
void publish_clocks(const Request& request);
// A new thread may get the id of the one that is exiting.
void withdraw_clock(const Request& request);
// `at_home` is the deputy's answer to RUSAGE_SELF.
void publish_usage(const Request& request, rusage at_home);
void publish_children_usage(const Request& request, const rusage& usage);
// The process has waited, perhaps for a child that has ended.
void withdraw_children_usage(const Request& request);

}  // namespace omig::host
