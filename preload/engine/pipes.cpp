// SPDX-License-Identifier: Apache-2.0
// Room in a pipe, and writes to it that have already returned in the guest (lib/wire/pipes.h).
#include "lib/wire/pipes.h"

#include "preload/engine/state.h"

namespace omig::engine {
namespace {

constexpr u64 kSetPipeSize = 1031, kGetPipeSize = 1032;  // F_SETPIPE_SZ, F_GETPIPE_SZ

std::int16_t poll_for_room(u64 fd, int timeout_ms) {
  Pollfd pipe{static_cast<i32>(fd), kPollOut, 0};
  sys(__NR_poll, addr(&pipe), 1, static_cast<u64>(timeout_ms));
  return pipe.revents;
}

// Other writers may have taken the room that was promised. The guest cannot be interrupted in a write that has already
// returned, so the pipe is made larger rather than waited for.
void free_a_page(u64 fd) {
  if (poll_for_room(fd, 0) != 0) return;
  if (failed(sys(__NR_fcntl, fd, kSetPipeSize, 2 * static_cast<u64>(sys(__NR_fcntl, fd, kGetPipeSize)))))
    poll_for_room(fd, -1);
}

}  // namespace

// A pipe has a fixed number of pages, and any two neighbours among them are more than half full.
u64 room_in_pipe(u64 fd) {
  constexpr u64 kUnreadBytes = 0x541b;  // FIONREAD
  i32 unread = 0;
  const long capacity = sys(__NR_fcntl, fd, kGetPipeSize);
  if (poll_for_room(fd, 0) != kPollOut || failed(sys(__NR_ioctl, fd, kUnreadBytes, addr(&unread)))) return 0;
  const long room = capacity / 2 - static_cast<long>(kPageSize) - unread;
  return room > 0 ? static_cast<u64>(room) : 0;
}

long write_to_pipe(const SlotBlock& b, const wire::Call& call) {
  const u64 fd = call.args[0];
  const u64 start = call.args[1];
  const u64 length = call.args[2];
  if (!in_scratch(call, start - b.scratch, length) || failed(sys(__NR_fcntl, fd, kGetPipeSize))) return -EINVAL;
  wire::PipePiece piece;
  u64 room = 0;
  for (u64 at = 0; length - at >= sizeof piece;) {
    memcpy(&piece, reinterpret_cast<const void*>(start + at), sizeof piece);
    if (piece.bytes > wire::kMostPieceBytes || piece.bytes > length - at - sizeof piece) return -EINVAL;
    if (room < piece.bytes) {
      free_a_page(fd);
      room = kPageSize;
    }
    const long written = sys(__NR_write, fd, start + at + sizeof piece, piece.bytes);
    const bool must_repeat = written == -EINTR || written == -EAGAIN;
    if (failed(written) && !must_repeat) return written;
    room = must_repeat ? 0 : room - piece.bytes;
    if (!must_repeat) at += sizeof piece + piece.bytes;
  }
  return 0;
}

}  // namespace omig::engine
