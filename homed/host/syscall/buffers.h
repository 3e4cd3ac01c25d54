// SPDX-License-Identifier: Apache-2.0
// The buffers of a guest's call, and what becomes of the call if they are not all there.
#pragma once

#include <sys/uio.h>

#include <optional>
#include <vector>

#include "homed/host/syscall/request.h"

namespace omig::host {

inline constexpr u64 kEndOfAddresses = 0x7ffffffff000;
inline constexpr u64 kMostBytesPerCall = 0x7ffff000;  // MAX_RW_COUNT

// Returns true if it is not empty, and the kernel would take its address and its whole length.
inline bool is_buffer(u64 address, u64 bytes) {
  return bytes - 1 < kMostBytesPerCall && address <= kEndOfAddresses - bytes;
}

// This takes a read or a write of any kind. There are no buffers if the kernel would refuse their list.
std::vector<iovec> buffers_of(const Request& request);
std::optional<u64> offset_of_transfer(const Request& request);

// A read or a write of any kind, as the file layer sees it.
class Transfer {
 public:
  explicit Transfer(const Request& request);

  // This is 0 for a call that has flags, or whose buffers the kernel would refuse.
  u64 bytes() const { return bytes_; }
  // Without one it moves the descriptor's.
  const std::optional<u64>& offset() const { return offset_; }
  // Returns the bytes of a write, or nothing if they cannot be read.
  std::optional<syscalls::Bytes> gather();
  // Takes only the next part of them. Returns false if that cannot be read.
  bool gather_next(std::span<u8> bytes);
  // Fills the next part of a read's buffers. Returns false if that cannot be written.
  bool scatter(std::string_view bytes);

 private:
  std::vector<iovec> several_pieces(u64 bytes) const;
  // Returns where the next bytes are, up to so many, and passes them.
  iovec take_next(size_t most_bytes);

  syscalls::Memory& memory_;
  std::vector<iovec> buffers_;
  std::optional<u64> offset_;
  u64 bytes_ = 0;
  size_t passed_ = 0;  // So many buffers are done with.
};

// What the kernel does with data that ends in a fault depends on the kind of file, and a deputy's buffer has no such
// end. So this sends the process home, unless the outcome can be worked out here. `unreadable` are the inputs that
// could not be gathered whole.
Verdict check_buffers(const Request& request, std::span<const iovec> unreadable, const syscalls::Prepared& call);

// Home has read more of a regular file than the buffers could take. This gives the rest back, and returns the count
// that did fit. For other files it returns -EFAULT.
Verdict shorten_read(Request& request);

}  // namespace omig::host
