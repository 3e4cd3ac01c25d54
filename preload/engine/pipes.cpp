// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/pipes.h"

#include "preload/engine/state.h"

namespace omig::engine {
namespace {

constexpr u64 kSetPipeSize = 1031, kGetPipeSize = 1032;

bool is_ready(u64 fd, decltype(Pollfd::events) events) {
  Pollfd pipe{static_cast<i32>(fd), events, 0};
  return poll_for(&pipe, 0) != 0;
}

}  // namespace

// A pipe has a fixed number of pages, and any two neighbours among them are more than half full.
u64 room_in_pipe(u64 fd) {
  constexpr u64 kUnreadBytes = 0x541b;  // FIONREAD
  i32 unread = 0;
  Pollfd pipe{static_cast<i32>(fd), kPollOut, 0};
  poll_for(&pipe, 0);
  if (pipe.revents != kPollOut || failed(sys(__NR_ioctl, fd, kUnreadBytes, addr(&unread)))) return 0;
  const long room = sys(__NR_fcntl, fd, kGetPipeSize) / 2 - static_cast<long>(kPageSize) - unread;
  return room > 0 ? static_cast<u64>(room) : 0;
}

// A writer of which nobody knew may have taken the room. This thread must not wait, so the pipe grows instead.
long write_to_pipe(u64 fd, const u8* bytes, u64 count) {
  constexpr u64 kSigpipe = bit(13);
  if (count <= kPageSize ? !is_ready(fd, kPollOut) : room_in_pipe(fd) < count && !is_ready(fd, 0))
    sys(__NR_fcntl, fd, kSetPipeSize, 2 * sys(__NR_fcntl, fd, kGetPipeSize));
  const long written = sys(__NR_write, fd, addr(bytes), count);
  if (written != -EPIPE) return written;
  const Timespec now{};  // The bytes are lost as if the reader had left a moment later, which raises no signal.
  sys(__NR_rt_sigtimedwait, addr(&kSigpipe), 0, addr(&now), 8);
  return 0;
}

}  // namespace omig::engine
