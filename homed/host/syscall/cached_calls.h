// SPDX-License-Identifier: Apache-2.0
// The steps by which the host answers calls from its caches, and keeps those true for the calls that go home. What a
// call has to do with them is on its row (syscalls::Cached).
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host::cached {

// Verdict::forward() means that the call takes its usual way, and that home is ready for it.
Verdict before_call(Request& request);
// The call has been at home. Returns its result.
i64 after_call(Request& request, i64 result);
// Whoever uses the thread's deputy calls this first. Returns false if it takes a worker.
bool await_flush(const Request& request);
// Returns the errno of a posted call that the first argument's write, sync or close has to report, or 0.
int take_late_error(const Request& request);
// Returns true if the call's result is a second descriptor for its first argument.
bool duplicates(const Request& request);

// name_calls.cpp
// Returns true if the lookup has found the same version of the same file.
bool is_as_cached(const Described& opened, const Walk& cached);
Verdict stat(Request& request);
Verdict access(Request& request);
Verdict read_link(Request& request);
Verdict get_cwd(Request& request);
Verdict open(Request& request);
void after_open(Request& request, i64 result);
Verdict exec(Request& request);

// descriptor_calls.cpp
Verdict stat_descriptor(Request& request, u64 buffer);
Verdict read(Request& request);
Verdict seek(Request& request);
Verdict list(Request& request);
Verdict control(Request& request);
Verdict duplicate(Request& request, i32 at_least, bool closes_on_exec);
Verdict advise(Request& request);
Verdict close(Request& request);
Verdict write(Request& request);
// Posts a call that cannot fail and that deferred opens need not come before. Returns false if it takes a worker.
bool post_to_home(Request& request, const PlainCall& call);
// Returns true if this node has all present bytes of the file, which the caller has locked.
bool is_at_hand(Request& request, OpenFile& file);
// Returns the bytes of a write or writev, or none if they cannot be read or are too many.
syscalls::Bytes bytes_to_write(const Request& request);
// Puts a large file into the store if this node has the same bytes. The file is locked, and this may block.
void seek_on_this_node(const Request& request, OpenFile& file);

// new_file_calls.cpp
Verdict use_new_file(Request& request);

// constant_calls.cpp
Verdict constant(Request& request);
void after_constant(Request& request, i64 result);
Verdict umask(Request& request);

}  // namespace omig::host::cached
