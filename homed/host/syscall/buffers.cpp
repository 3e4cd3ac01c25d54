// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/buffers.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/ptrace/proc.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

bool carries_data(const syscalls::Row& row) {
  using enum syscalls::ShapeKind;
  if (row.nr == SYS_setsockopt) return true;  // The kernel reads only as much as the option needs.
  return std::ranges::any_of(row.args, [](const syscalls::Shape& shape) {
    const syscalls::ShapeKind kind = shape.kind;
    return ((kind == in_len || kind == out_len) && shape.size == 0) || kind == iov_in || kind == iov_out ||
           kind == msghdr_in || kind == msghdr_out || kind == mmsghdr_in || kind == mmsghdr_out;
  });
}

bool has_flags_argument(u32 nr) { return nr == SYS_preadv2 || nr == SYS_pwritev2; }

GuestAddr start_of(const iovec& buffer) { return GuestAddr{reinterpret_cast<u64>(buffer.iov_base)}; }

bool can_read_byte(const Request& request, u64 address) { return request.read<u8>(address).has_value(); }

// This finds the usual case, a count that runs past the end of a mapping, with one look at memory.
bool has_output_that_ends_early(const Request& request, const syscalls::Prepared& call) {
  const auto largest = std::ranges::max_element(call.pieces, {}, [](const auto& piece) { return piece.target.bytes; });
  if (largest == call.pieces.end() || largest->target.bytes == 0) return false;
  const u64 first = largest->target.to.value;
  const u64 last = first + largest->target.bytes - 1;
  return page_down(first) != page_down(last) && !can_read_byte(request, last) && can_read_byte(request, first);
}

// The file may be longer at home than this node's copy of it.
bool begins_in_readable_file(const Request& request, std::span<const iovec> buffers) {
  return !buffers.empty() && std::ranges::any_of(read_maps(request.thread.tid), [&](const MapsLine& line) {
    const auto is_inside = [&](const iovec& each) { return start_of(each).value - line.start < line.end - line.start; };
    return line.inode != 0 && (line.prot & PROT_READ) != 0 && std::ranges::any_of(buffers, is_inside);
  });
}

bool reads_regular_file(const Request& request) {
  struct stat status{};
  return request.row.handler == syscalls::Handler::read && request.home.stat(request.fd_arg(0), &status) >= 0 &&
         S_ISREG(status.st_mode);
}

}  // namespace

std::vector<iovec> buffers_of(const Request& request) {
  const u32 nr = request.row.nr;
  if (nr == SYS_read || nr == SYS_pread64 || nr == SYS_write || nr == SYS_pwrite64)
    return {{reinterpret_cast<void*>(request.args[1]), request.args[2]}};
  std::vector<iovec> buffers(request.args[2] <= UIO_MAXIOV ? request.args[2] : 0);
  if (!request.memory.read(GuestAddr{request.args[1]}, buffers.data(), buffers.size() * sizeof(iovec))) return {};
  return buffers;
}

std::optional<u64> offset_of_transfer(const Request& request) {
  const u32 nr = request.row.nr;
  const bool at_position = has_flags_argument(nr)
                               ? request.args[3] == ~0ULL
                               : nr == SYS_read || nr == SYS_readv || nr == SYS_write || nr == SYS_writev;
  return at_position ? std::nullopt : std::optional(request.args[3]);
}

Transfer::Transfer(const Request& request)
    : memory_(request.memory), buffers_(buffers_of(request)), offset_(offset_of_transfer(request)) {
  const auto is_refused = [&](const iovec& each) {
    return each.iov_len > kEndOfAddresses || start_of(each).value > kEndOfAddresses - each.iov_len;
  };
  if ((has_flags_argument(request.row.nr) && request.int_arg(5) != 0) || std::ranges::any_of(buffers_, is_refused))
    return;
  for (const iovec& buffer : buffers_) bytes_ += buffer.iov_len;
}

iovec Transfer::take_next(size_t most_bytes) {
  iovec& buffer = buffers_.at(passed_);
  const iovec part{buffer.iov_base, std::min(most_bytes, buffer.iov_len)};
  buffer = {reinterpret_cast<void*>(start_of(buffer).value + part.iov_len), buffer.iov_len - part.iov_len};
  if (buffer.iov_len == 0) ++passed_;
  return part;
}

std::optional<syscalls::Bytes> Transfer::gather() {
  syscalls::Bytes bytes(bytes_);
  return gather_next(bytes) ? std::optional(std::move(bytes)) : std::nullopt;
}

// Returns the next pieces if so many bytes lie in more than one, and leaves them to be taken.
std::vector<iovec> Transfer::several_pieces(u64 bytes) const {
  std::vector<iovec> pieces;
  if (buffers_.size() - passed_ < 2) return pieces;
  for (size_t i = passed_; i < buffers_.size() && bytes != 0; ++i) {
    pieces.push_back({buffers_[i].iov_base, std::min(bytes, buffers_[i].iov_len)});
    bytes -= pieces.back().iov_len;
  }
  return pieces;
}

bool Transfer::gather_next(std::span<u8> bytes) {
  const std::vector<iovec> pieces = several_pieces(bytes.size());
  const bool is_done = pieces.size() > 1 && memory_.read_pieces(pieces, bytes);
  while (!bytes.empty()) {
    const iovec part = take_next(bytes.size());
    if (!is_done && !memory_.read(start_of(part), bytes.data(), part.iov_len)) return false;
    bytes = bytes.subspan(part.iov_len);
  }
  return true;
}

bool Transfer::scatter(std::string_view bytes) {
  const std::vector<iovec> pieces = several_pieces(bytes.size());
  const bool is_done = pieces.size() > 1 && memory_.write_pieces(pieces, bytes);
  while (!bytes.empty()) {
    const iovec part = take_next(bytes.size());
    if (!is_done && !memory_.write(start_of(part), bytes.data(), part.iov_len)) return false;
    bytes.remove_prefix(part.iov_len);
  }
  return true;
}

Verdict check_buffers(const Request& request, std::span<const iovec> unreadable, const syscalls::Prepared& call) {
  if (!carries_data(request.row)) return Verdict::forward();
  const auto begins_well = [&](const iovec& input) {
    return can_read_byte(request, reinterpret_cast<u64>(input.iov_base));
  };
  if (!unreadable.empty() && !request.may_block) return Verdict::needs_worker();
  if (begins_in_readable_file(request, unreadable))
    return Verdict::go_home("it passes a buffer behind what this node has of a mapped file");
  if (std::ranges::none_of(unreadable, begins_well)) {
    if (!has_output_that_ends_early(request, call)) return Verdict::forward();
    if (!request.may_block) return Verdict::needs_worker();
    if (reads_regular_file(request)) return Verdict::forward();
  }
  return Verdict::go_home("it passes a buffer that is only partly mapped");
}

Verdict shorten_read(Request& request) {
  if (!request.may_block) return Verdict::needs_worker();
  if (!reads_regular_file(request)) return Verdict::answer(-EFAULT);
  const std::vector<MapsLine> maps = read_maps(request.thread.tid);
  i64 fitted = 0;
  for (const iovec& buffer : buffers_of(request)) {
    const u64 bytes = accessible_bytes(maps, reinterpret_cast<u64>(buffer.iov_base), buffer.iov_len, PROT_WRITE);
    fitted += static_cast<i64>(bytes);
    if (bytes < buffer.iov_len) break;
  }
  if (fitted >= request.result_at_home) fitted = 0;  // The fault had another cause, at an unknown place.
  if (!offset_of_transfer(request))
    request.home.call(SYS_lseek, {request.args[0], fitted - request.result_at_home, SEEK_CUR});
  return Verdict::answer(fitted > 0 ? fitted : -EFAULT);
}

}  // namespace omig::host
