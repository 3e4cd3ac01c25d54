// SPDX-License-Identifier: Apache-2.0
// Three fields of struct tcp_info (Linux 5.4, include/uapi/linux/tcp.h). glibc's version of it ends before them, and
// the two headers cannot be included together.
#pragma once

#include "lib/base/types.h"

namespace omig::abi {

inline constexpr int kTcpInfo = 11;

struct TcpInfo {
  u8 before[144];
  u32 unsent_bytes;  // tcpi_notsent_bytes
  u8 counters[12];
  u64 bytes_per_s;  // tcpi_delivery_rate
  u8 between[60];
  u32 peer_window_bytes;  // tcpi_snd_wnd
};

}  // namespace omig::abi
