// SPDX-License-Identifier: Apache-2.0
// A socket into which a guest puts small writes to one file without a trap (lib/abi/direct_calls.h).
#pragma once

#include <sys/ioctl.h>
#include <sys/socket.h>

#include "lib/os/fd.h"
#include "lib/syscalls/marshal.h"

namespace omig::host {

class WriteChannel {
 public:
  static constexpr int kMostBytes = 512 << 10;

  // Returns the guest's end, or none.
  Fd open() {
    constexpr int kBufferBytes = kMostBytes / 4;  // The kernel doubles this, and exceeds it by one write.
    std::array<int, 2> ends{-1, -1};
    socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends.data());
    setsockopt(ends[1], SOL_SOCKET, SO_SNDBUF, &kBufferBytes, sizeof kBufferBytes);
    socket_ = Fd(ends[0]);
    return Fd(ends[1]);
  }

  // Returns whole writes. After the last the guest's sends fail, so it traps again.
  syscalls::Bytes take(bool is_last) {
    if (is_last) shutdown(socket_.get(), SHUT_RD);
    int queued = 0;
    ioctl(socket_.get(), FIONREAD, &queued);
    syscalls::Bytes bytes(queued);
    if (queued > 0) bytes.resize(std::max(recv(socket_.get(), bytes.data(), bytes.size(), 0), 0L));
    if (is_last) socket_.reset();
    return bytes;
  }

 private:
  Fd socket_;
};

}  // namespace omig::host
