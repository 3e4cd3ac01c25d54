// SPDX-License-Identifier: Apache-2.0
// Calls on descriptors that would touch the engine's own at home, or that carry more bytes than one message holds.
#include <fcntl.h>
#include <linux/close_range.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/uio.h>

#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/handlers.h"

namespace omig::host::handlers {
namespace {

struct Piece {
  u64 address = 0, bytes = 0;
};

// Returns where a read puts what its first message could not carry.
std::vector<Piece> rest_of_read(const Request& request) {
  if (request.row.nr == SYS_preadv2 && request.args[5] != 0) return {};
  std::vector<Piece> pieces;
  for (const iovec& buffer : buffers_of(request))
    pieces.push_back({reinterpret_cast<u64>(buffer.iov_base), buffer.iov_len});
  u64 done = syscalls::kMaxTransfer;
  u64 room = kMostBytesPerCall - done;
  for (Piece& piece : pieces) {
    const u64 skipped = std::min(done, piece.bytes);
    done -= skipped;
    piece = {piece.address + skipped, std::min(piece.bytes - skipped, room)};
    room -= piece.bytes;
  }
  std::erase_if(pieces, [](const Piece& piece) { return piece.bytes == 0; });
  return pieces;
}

// Files and memory devices give all that they are asked for, and some programs take less for an error (libgfortran).
// Others may give less at any time, and a second read could wait.
bool gives_all(Deputy& home, HomeFd fd) {
  constexpr u32 kMemoryDevices = 1;
  struct stat status{};
  return home.stat(fd, &status) >= 0 && (S_ISREG(status.st_mode) || S_ISBLK(status.st_mode) ||
                                         (S_ISCHR(status.st_mode) && major(status.st_rdev) == kMemoryDevices));
}

// No range can be reserved at the end of a file, where others may append between two pieces.
bool is_written_at_offsets(Deputy& home, HomeFd fd) {
  struct stat status{};
  const std::vector<long> results = home.execute_all(std::array{
      DeputyCall{SYS_fcntl, {fd, F_GETFL}}, DeputyCall{SYS_fstat, {fd, Argument::out(writable_bytes_of(&status))}}});
  return S_ISREG(status.st_mode) && results[0] >= 0 && (results[0] & O_ACCMODE) != O_RDONLY &&
         (results[0] & O_APPEND) == 0;
}

}  // namespace

// The engine gives its numbers up when the program comes home.
Verdict after_descriptor(Request& request, i64 result) {
  const DeputyFacts& deputy = request.guest().deputy;
  const auto from = static_cast<u32>(request.args[0]), to = static_cast<u32>(request.args[1]);
  const bool may_be_engines =
      request.row.nr != SYS_close && from != to && to >= deputy.first_fd && to <= deputy.last_fd;
  return result == -EBADF && may_be_engines ? Verdict::go_home("it needs the number of one of omig's descriptors")
                                            : Verdict::answer(result);
}

Verdict close_range(Request& request) {
  const auto first = static_cast<u32>(request.args[0]);
  const auto last = static_cast<u32>(request.args[1]);
  const bool unshares = (request.args[2] & CLOSE_RANGE_UNSHARE) != 0;
  // The deputy's signal collector shares the table and must go on doing so. With one thread nobody else does.
  if (unshares && request.guest().thread_count() > 1)
    return Verdict::go_home("it has threads, and unshares its descriptors");
  if (first > last) return Verdict::answer(-EINVAL);
  if (!unshares) return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  return Verdict::answer(
      request.home.call(SYS_close_range, {first, last, request.args[2] & ~u64{CLOSE_RANGE_UNSHARE}}));
}

// Nothing can interrupt this, so what would take minutes is left to home, where it is one call. Others may write
// through the same offset meanwhile, so that is first moved behind the whole range.
Verdict write_in_pieces(Request& request) {
  constexpr u64 kAtOnce = 16U << 20;
  Transfer transfer(request);
  const u64 all = transfer.bytes();
  if (all <= syscalls::kMaxTransfer || all > 8 * syscalls::kMaxTransfer || request.thread.restart.cut.done_bytes != 0)
    return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  const HomeFd fd = request.fd_arg(0);
  if (!is_written_at_offsets(request.home, fd)) return Verdict::forward();
  const bool moves = !transfer.offset();
  const u64 end = moves ? request.home.call(SYS_lseek, {fd, all, SEEK_CUR}) : *transfer.offset() + all;
  if (static_cast<i64>(end) < static_cast<i64>(all)) return Verdict::forward();
  syscalls::Bytes bytes;
  u64 done = 0;
  while (done < all) {
    bytes.resize(std::min(kAtOnce, all - done));
    if (!transfer.gather_next(bytes)) break;
    const long written = request.home.call(SYS_pwrite64, {fd, Argument::in(bytes), bytes.size(), end - all + done});
    done += static_cast<u64>(std::max(written, 0L));
    if (written < std::ssize(bytes)) break;
  }
  if (moves && done < all) request.home.call(SYS_lseek, {fd, done - all, SEEK_CUR});
  request.guest().call_bytes += done;
  return done > 0 ? Verdict::answer(cached::after_call(request, static_cast<i64>(done))) : Verdict::forward();
}

Verdict read_the_rest(Request& request, i64 result) {
  constexpr u64 kAtOnce = 1U << 20;
  if (result == -EFAULT && request.result_at_home > 0) return shorten_read(request);
  if (result != static_cast<i64>(syscalls::kMaxTransfer)) return Verdict::answer(result);
  if (!request.may_block) return Verdict::needs_worker();
  const std::vector<Piece> pieces = rest_of_read(request);
  if (pieces.empty() || !gives_all(request.home, request.fd_arg(0))) return Verdict::answer(result);
  const bool at_position = !offset_of_transfer(request);
  syscalls::Bytes bytes;
  for (Piece piece : pieces) {
    while (piece.bytes > 0) {
      bytes.resize(std::min(piece.bytes, kAtOnce));
      const auto offset = at_position ? std::nullopt : std::optional(request.args[3] + static_cast<u64>(result));
      const long got = request.home.read(request.fd_arg(0), offset, bytes);
      const auto count = static_cast<u64>(got);
      if (got <= 0 || !request.memory.write(GuestAddr{piece.address}, bytes.data(), count))
        return Verdict::answer(result);
      piece = {piece.address + count, piece.bytes - count};
      result += got;
      request.guest().call_bytes += count;
    }
  }
  return Verdict::answer(result);
}

}  // namespace omig::host::handlers
