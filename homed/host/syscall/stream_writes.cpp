// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/stream_writes.h"

#include <sys/socket.h>
#include <sys/syscall.h>

#include "homed/host/syscall/cached_calls.h"

namespace omig::host {
namespace {

// The least is more than a usual pipe holds, so that a write which the kernel would take at once is not divided.
constexpr u64 kLeastPieceBytes = (64 << 10) + kPageSize, kLargestPieceBytes = 16 << 20;

// A checkpoint would take each piece for the whole call.
bool may_travel_in_pieces(const Request& request) {
  return request.file && request.guest().can_post() && !request.completes_checkpoint && is_divisible(request);
}

DescriptorTable::Locked locked_file(const Request& request) { return cached::table_of(request).lock(request.file); }

}  // namespace

// Addresses, control messages and the other flags belong to the call as a whole.
bool is_divisible(const Request& request) {
  constexpr u32 kForEachByte = MSG_DONTWAIT | MSG_NOSIGNAL | MSG_MORE;
  switch (request.row.nr) {
    case SYS_write:
    case SYS_writev: return true;
    case SYS_sendto: return (request.int_arg(3) & ~kForEachByte) == 0 && request.args[4] == 0;
    case SYS_sendmsg: {
      const std::optional<msghdr> message = request.read<msghdr>(request.args[1]);
      return (request.int_arg(2) & ~kForEachByte) == 0 && message && message->msg_namelen == 0 &&
             message->msg_controllen == 0;
    }
    default: return false;
  }
}

u64 bytes_per_piece(const Request& request) {
  const bool may_write =
      request.row.cached == syscalls::Cached::write || request.row.nr == SYS_sendto || request.row.nr == SYS_sendmsg;
  const u64 bytes = may_write && request.file ? locked_file(request)->piece_bytes : 0;
  return bytes != 0 && may_travel_in_pieces(request) ? bytes : syscalls::DataPart::kAll;
}

// Only a stream takes a part of a write, but for a full disk. The next piece is a little larger than that part, so that
// one round trip mostly finds the buffer full.
void note_piece(const Request& request, const syscalls::Prepared& sent, i64 result) {
  const auto taken = static_cast<u64>(result);
  if (result <= 0 || sent.data_bytes < kLeastPieceBytes || (taken == sent.data_bytes && !sent.has_more_data) ||
      !may_travel_in_pieces(request))
    return;
  const auto file = locked_file(request);
  if (file->type != OpenFile::Type::file)
    file->piece_bytes =
        std::clamp(taken == sent.data_bytes ? 2 * taken : taken + taken / 4, kLeastPieceBytes, kLargestPieceBytes);
}

// The table may merge two numbers' open files meanwhile, so the inodes count.
bool has_lost_descriptor(const Request& request) {
  if (!request.file) return false;
  const auto now = cached::table_of(request).find(request.fd_arg(0));
  if (!now || now.file == request.file) return !now;
  const struct stat& before = request.file->status;
  return before.st_ino == 0 || before.st_ino != now->status.st_ino || before.st_dev != now->status.st_dev;
}

bool may_be_stream_write(const Request& request) {
  return may_travel_in_pieces(request) && locked_file(request)->piece_bytes == 0;
}

bool find_stream(const Request& request) {
  const HomeFd fd = request.fd_arg(0);
  struct stat status{};
  i32 type = 0;
  request.home.stat(fd, &status);
  if (S_ISSOCK(status.st_mode)) request.home.socket_option(fd, SO_TYPE, writable_bytes_of(&type));
  if (!S_ISFIFO(status.st_mode) && type != SOCK_STREAM) return false;
  locked_file(request)->piece_bytes = kLargestPieceBytes;
  return true;
}

}  // namespace omig::host
