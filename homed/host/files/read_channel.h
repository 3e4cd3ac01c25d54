// SPDX-License-Identifier: Apache-2.0
// A socket from which a guest takes the next bytes of one file without a trap (lib/abi/direct_calls.h). The host has
// both ends, so it can take back at any moment what has not been read, and learns from that how much has.
#pragma once

#include <fcntl.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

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
    sent_ = std::max(sendmsg(writing_end_.get(), &message, MSG_NOSIGNAL), 0L);
  }
  // These return how many bytes the guest has read since it was filled.
  u64 bytes_read() const {
    int unread = 0;
    ioctl(reading_end_.get(), FIONREAD, &unread);
    return sent_ - unread;
  }
  u64 take_back() {
    syscalls::Bytes unread(std::exchange(sent_, 0));
    return unread.size() - std::max(recv(reading_end_.get(), unread.data(), unread.size(), 0), 0L);
  }

 private:
  Fd reading_end_, writing_end_;
  u64 sent_ = 0;
};

}  // namespace omig::host
