// SPDX-License-Identifier: Apache-2.0
// Places kept for processes that are on their way here: load and memory that others must not be promised as well.
#pragma once

#include <sys/types.h>

#include <functional>
#include <map>
#include <string>

#include "lib/base/types.h"

namespace omig {

struct VisitorKey {
  std::string home;
  i32 pid = 0;
  auto operator<=>(const VisitorKey&) const = default;
};

struct Reservation {
  double demand = 1;
  u64 bytes = 0;       // of memory that it will need
  u64 here_bytes = 0;  // so much of it has come, and is not free any more
  i64 until_ms = 0;
  pid_t host_pid = 0;  // its visit, once that was admitted: kept until it is listed or the visit ends
  uid_t uid = 0;       // at home; known from then on
  double usual_cpu_ms = 0;
};

class Reservations {
 public:
  void reserve(const VisitorKey& key, double demand, u64 bytes, i64 until_ms, double usual_cpu_ms = 0);
  // It may have had no place until now: who is sent by hand is not announced by an offer. `bytes`: 0 if nobody says.
  void host_started(const VisitorKey& key, uid_t uid, u64 bytes, pid_t host_pid, i64 now_ms);
  // How much has arrived of those that are on their way: `received` tells of each host. Right before the free memory is
  // looked at, or what arrives in between would count as free.
  void note_received(const std::function<u64(pid_t host)>& received);
  // Drops those that are void: expired, their host ended, or (asked of `settled`) the process has arrived.
  void review_reservations(const std::function<bool(pid_t)>& running,
                           const std::function<bool(const VisitorKey&)>& settled, i64 now_ms);
  double reserved(i64 now_ms) const;
  // That are still to be taken.
  u64 reserved_bytes(i64 now_ms, const VisitorKey& except = {}) const;
  bool arriving() const;  // a host has begun to receive one

 protected:
  std::map<VisitorKey, Reservation> reservations_;
};

}  // namespace omig
