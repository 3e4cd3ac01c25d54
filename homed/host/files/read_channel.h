// SPDX-License-Identifier: Apache-2.0
// A socket from which a guest takes the next bytes of one file without a trap (lib/abi/direct_calls.h). The host has
// both ends, so it can take back at any moment what has not been read, and learns from that how much has.
// Any thread may call revoke().
#pragma once

#include <fcntl.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <mutex>

#include "lib/os/fd.h"
#include "lib/syscalls/marshal.h"

namespace omig::host {

class ReadChannel {
 public:
  static constexpr int kMostBytes = 256 << 10;

  // Returns the guest's end, or none.
  Fd open() {
    std::array<int, 2> ends{-1, -1};
    socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends.data());
    setsockopt(ends[1], SOL_SOCKET, SO_SNDBUF, &kMostBytes, sizeof kMostBytes);
    shutdown(ends[0], SHUT_WR);  // The guest may still take this number for that of a write channel.
    reading_end_ = Fd(ends[0]);
    writing_end_ = Fd(ends[1]);
    return Fd(fcntl(ends[0], F_DUPFD_CLOEXEC, 0));
  }

  bool is_filled() const { return sent_ > 0; }
  void fill(std::span<iovec> pieces) {
    const msghdr message{.msg_iov = pieces.data(), .msg_iovlen = pieces.size()};
    const std::lock_guard lock(mutex_);
    left_in_ = sent_ = std::max(sendmsg(writing_end_.get(), &message, MSG_NOSIGNAL), 0L);
  }
  // These return how many bytes the guest has read since it was filled.
  u64 bytes_read() {
    const std::lock_guard lock(mutex_);
    return left_in_ - bytes_unread();
  }
  u64 revoke() {
    const std::lock_guard lock(mutex_);
    syscalls::Bytes unread(bytes_unread());
    return left_in_ -= unread.empty() ? 0 : std::max(recv(reading_end_.get(), unread.data(), unread.size(), 0), 0L);
  }
  u64 take_back() {
    sent_ = 0;
    return revoke();
  }

 private:
  u64 bytes_unread() const {
    int unread = 0;
    ioctl(reading_end_.get(), FIONREAD, &unread);
    return unread;
  }

  Fd reading_end_, writing_end_;
  u64 sent_ = 0;
  std::mutex mutex_;  // Protects the next field.
  u64 left_in_ = 0;   // So many of those have not been revoked.
};

}  // namespace omig::host
