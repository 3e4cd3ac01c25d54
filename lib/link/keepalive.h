// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

namespace omig {

// A node that vanished without a word is noticed within five intervals, also by those who only wait for its answer.
// The default has the same figures as the deputy's end (preload/engine/link.cpp).
inline void set_keepalive(int fd, int interval_s = 5) {
  const auto set = [fd](int level, int option, int value) { setsockopt(fd, level, option, &value, sizeof value); };
  set(IPPROTO_TCP, TCP_NODELAY, 1);
  set(IPPROTO_TCP, TCP_KEEPIDLE, 2 * interval_s);
  set(IPPROTO_TCP, TCP_KEEPINTVL, interval_s);
  set(IPPROTO_TCP, TCP_KEEPCNT, 3);
  set(IPPROTO_TCP, TCP_USER_TIMEOUT, 5'000 * interval_s);
  set(SOL_SOCKET, SO_KEEPALIVE, 1);
}

inline void clear_keepalive(int fd) {
  const int off = 0;
  setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &off, sizeof off);
  setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &off, sizeof off);
}

}  // namespace omig
