// SPDX-License-Identifier: Apache-2.0
// What a TCP connection holds in flight, which bounds a stream on a link with a long round trip.
#pragma once

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include <array>

#include "lib/base/types.h"
#include "lib/os/fd.h"

namespace omig {

inline tcp_info tcp_info_of(int fd) {
  tcp_info info{};
  socklen_t size = sizeof info;
  getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size);
  return info;
}

// Returns the most that has arrived within one round trip.
inline u64 received_per_round_trip(int fd) { return tcp_info_of(fd).tcpi_rcv_space; }

// Returns true if the peer has no room for more bytes, or had none when the connection ended. The
// C library's structure ends before this field of Linux 5.4.
inline bool has_closed_window(int fd) {
  constexpr size_t kSendWindowAt = 228;  // This is the offset of tcpi_snd_wnd.
  std::array<u32, kSendWindowAt / sizeof(u32) + 1> info{};
  socklen_t size = sizeof info;
  return getsockopt(fd, IPPROTO_TCP, TCP_INFO, info.data(), &size) == 0 && size == sizeof info && info.back() == 0;
}

// Setting a size ends the kernel's own tuning for good, so the limit is found out with another socket.
inline int granted_send_buffer(int wanted_bytes) {
  const Fd trial(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
  int granted = 0;
  socklen_t size = sizeof granted;
  setsockopt(trial.get(), SOL_SOCKET, SO_SNDBUF, &wanted_bytes, sizeof wanted_bytes);
  getsockopt(trial.get(), SOL_SOCKET, SO_SNDBUF, &granted, &size);
  return granted;
}

// The kernel tunes a send buffer only up to 4 MiB, but may grant more on request. Bytes that are not yet in flight
// would only delay what is sent behind them, so they get little of it.
inline void widen_send_buffer_if_far(int fd) {
  constexpr u32 kFar_us = 5'000;
  constexpr int kWantedBytes = 8 << 20, kMostUnsentBytes = 512 << 10;
  if (tcp_info_of(fd).tcpi_rtt < kFar_us) return;
  static const bool is_granted = granted_send_buffer(kWantedBytes) >= kWantedBytes;
  if (is_granted && setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &kMostUnsentBytes, sizeof kMostUnsentBytes) == 0)
    setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &kWantedBytes, sizeof kWantedBytes);
}

}  // namespace omig
