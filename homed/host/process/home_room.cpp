// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/home_room.h"

#include <fmt/format.h>

#include "lib/cluster/job.h"

namespace omig::host {

std::chrono::seconds protection_interval(const Guest& guest) {
  return std::chrono::seconds(cluster::job_from(guest.job()).protect_s);
}

Expected<> check_image_fits(const Guest& guest) {
  const u64 bound_mb = cluster::job_from(guest.job()).protect_mb;
  if (bound_mb == 0 || rss_bytes(guest.lead()) <= bound_mb << 20) return {};
  return failure(fmt::format("it has more than the {} MiB that a checkpoint may have (--protect-mb)", bound_mb));
}

bool has_image_at_home(const Guest& guest) {
  return guest.protection.is_exact || (protection_interval(guest).count() != 0 && check_image_fits(guest));
}

// A guest that shares memory always goes, because somebody at home may be waiting for it.
Expected<> check_room_at_home(const Guest& guest, Deputy& deputy) {
  const u64 needed = rss_bytes(guest.lead());
  if (needed < kFitsAnyHomeBytes || !guest.files.segments().empty()) return {};
  const std::string status = has_image_at_home(guest) ? deputy.read_file("/proc/thread-self/status") : "";
  const u64 checkpoint_kib = leading_integer<u64>(status_field(status, "RssAnon"));
  const std::string meminfo = deputy.read_file("/proc/meminfo");
  const u64 free_kib = leading_integer<u64>(status_field(meminfo, "MemAvailable")) +
                       leading_integer<u64>(status_field(meminfo, "SwapFree"));
  if (free_kib == 0 || needed >> 10 < free_kib + checkpoint_kib) return {};
  return failure(fmt::format("it has {} MiB, and its home only {} MiB free", needed >> 20, free_kib >> 10));
}

}  // namespace omig::host
