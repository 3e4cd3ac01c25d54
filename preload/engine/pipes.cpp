// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/pipes.h"

#include "preload/engine/state.h"

namespace omig::engine {
namespace {

constexpr u64 kSetPipeSize = 1031, kGetPipeSize = 1032;

bool is_ready(u64 fd, decltype(Pollfd::events) events) {
  Pollfd pipe{static_cast<i32>(fd), events, 0};
  return sys(__NR_poll, addr(&pipe), 1, 0) != 0;
}

// It is kept, because each new one would take two of the program's numbers for a moment.
bool open_scratch_pipe() {
  constexpr u64 kNonblockCloexec = 04000 | 02000000, kBytes = 128 << 10;
  const RoomForOurs room;
  i32 ends[2] = {};
  if (sys(__NR_pipe2, addr(ends), kNonblockCloexec) != 0) return false;
  sys(__NR_fcntl, ends[0], kSetPipeSize, kBytes);
  for (int i = 0; i < 2; ++i)
    if (const long fd = move_high(ends[i]); fd >= 0) state().scratch_pipe[i] = static_cast<i32>(fd + 1);
  return state().scratch_pipe[0] != 0 && state().scratch_pipe[1] != 0;
}

// A read ends at a packet (O_DIRECT), so a mark behind the copy comes out with it only if the pipe has none. The mark
// finds no room if the copy is incomplete.
long copy_through_scratch_pipe(u64 fd, u64 buffer, u64 room) {
  constexpr u64 kNonblock = 2;
  const u64 out = state().scratch_pipe[0] - 1, in = state().scratch_pipe[1] - 1;
  const long copied = sys(__NR_tee, fd, in, room, kNonblock);
  if (copied <= 0) return 0;
  u8 mark = 0;
  const Vector parts[2] = {{reinterpret_cast<void*>(buffer), static_cast<u64>(copied)}, {&mark, 1}};
  sys(__NR_write, in, addr(&mark), 1);
  if (sys(__NR_readv, out, addr(parts), 2) == copied + 1) return copied;
  discard_from_pipe(out, ~0ULL);
  return -EINVAL;
}

}  // namespace

// A pipe has a fixed number of pages, and any two neighbours among them are more than half full.
u64 room_in_pipe(u64 fd) {
  constexpr u64 kUnreadBytes = 0x541b;  // FIONREAD
  i32 unread = 0;
  Pollfd pipe{static_cast<i32>(fd), kPollOut, 0};
  sys(__NR_poll, addr(&pipe), 1, 0);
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

long peek_pipe(u64 fd, u64 buffer, u64 room) {
  lock();
  const bool is_open = state().scratch_pipe[0] != 0 || open_scratch_pipe();
  if (!is_open) close_scratch_pipe();
  const long result = is_open ? copy_through_scratch_pipe(fd, buffer, room) : -EMFILE;
  unlock();
  return result;
}

long discard_from_pipe(u64 fd, u64 count) {
  u8 bytes[kPageSize];
  while (count > 0 && is_ready(fd, kPollIn)) {
    const long got = sys(__NR_read, fd, addr(bytes), count < sizeof bytes ? count : sizeof bytes);
    if (got <= 0) break;
    count -= static_cast<u64>(got);
  }
  return count == 0 ? 0 : -ENODATA;
}

void close_scratch_pipe() {
  for (i32& end : state().scratch_pipe) close_fd(&end);
}

}  // namespace omig::engine
