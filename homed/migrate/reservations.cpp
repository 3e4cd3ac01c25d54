// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/reservations.h"

#include <algorithm>

namespace omig {

namespace {

bool holds(const Reservation& r, i64 now_ms) { return r.host_pid != 0 || now_ms <= r.until_ms; }

}  // namespace

void Reservations::reserve(const VisitorKey& key, double demand, u64 bytes, i64 until_ms, double usual_cpu_ms) {
  reservations_[key] = {.demand = demand, .bytes = bytes, .until_ms = until_ms, .usual_cpu_ms = usual_cpu_ms};
}

void Reservations::host_started(const VisitorKey& key, uid_t uid, u64 bytes, pid_t host_pid, i64 now_ms) {
  Reservation& r = reservations_[key];
  r.uid = uid;
  if (bytes != 0) r.bytes = bytes;
  r.here_bytes = 0;
  r.host_pid = host_pid;
  r.until_ms = now_ms;
}

void Reservations::note_received(const std::function<u64(pid_t)>& received) {
  for (auto& [key, r] : reservations_)
    if (r.host_pid != 0) r.here_bytes = received(r.host_pid);
}

void Reservations::review_reservations(const std::function<bool(pid_t)>& running,
                                       const std::function<bool(const VisitorKey&)>& settled, i64 now_ms) {
  std::erase_if(reservations_, [&](const auto& item) {
    const Reservation& r = item.second;
    return settled(item.first) || (r.host_pid != 0 ? !running(r.host_pid) : now_ms > r.until_ms);
  });
}

double Reservations::reserved(i64 now_ms) const {
  double sum = 0;
  for (const auto& [key, r] : reservations_)
    if (holds(r, now_ms)) sum += r.demand;
  return sum;
}

u64 Reservations::reserved_bytes(i64 now_ms, const VisitorKey& except) const {
  u64 sum = 0;
  for (const auto& [key, r] : reservations_)
    if (key != except && holds(r, now_ms)) sum += r.bytes - std::min(r.bytes, r.here_bytes);
  return sum;
}

bool Reservations::arriving() const {
  return std::ranges::any_of(reservations_, [](const auto& item) { return item.second.host_pid != 0; });
}

}  // namespace omig
