// SPDX-License-Identifier: Apache-2.0
// Large writes to pipes and stream sockets travel in pieces. A program that does not block offers all that it has left
// with each call, of which home takes only what the kernel's buffer holds. Sending all of it each time would be
// quadratic. The call goes on with the next piece for as long as home takes them whole, so its result is a native one.
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host {

// Returns true if it is a write whose bytes could as well be given to several calls.
bool is_divisible(const Request& request);

// Returns how many bytes of this call travel at once. That is all of them unless it is known to write to a stream.
u64 bytes_per_piece(const Request& request);

// Takes home's result for a message, which may show that the file is a stream and how much it takes.
void note_piece(const Request& request, const syscalls::Prepared& sent, i64 result);

// Returns true if another thread has closed the call's descriptor, whose number must then get no further piece.
bool has_lost_descriptor(const Request& request);

// For a call that no message can carry. Returns true if it could travel in pieces, were its file a stream.
bool may_be_stream_write(const Request& request);

// Asks home whether it is. If so, the call travels in pieces from now on.
bool find_stream(const Request& request);

}  // namespace omig::host
