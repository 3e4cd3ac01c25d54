// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/home_room.h"

#include <fmt/format.h>

#include "lib/cluster/job.h"

namespace omig::host {
namespace {

u64 number_in(const std::string& text, const char* field) { return leading_integer<u64>(status_field(text, field)); }

// Older engines cannot tell it, and so the limits of their cgroups stay unknown.
std::optional<u64> free_kib_at_home(Deputy& deputy) {
  if (const long kib = deputy.call(wire::kFreeMemoryCall, {}); kib >= 0) return kib;
  const std::string meminfo = deputy.read_file("/proc/meminfo");
  const u64 kib = number_in(meminfo, "MemAvailable") + number_in(meminfo, "SwapFree");
  return kib != 0 ? std::optional(kib) : std::nullopt;
}

}  // namespace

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

// A guest that shares memory always goes, because somebody at home may be waiting for it. The pages of files need no
// room, and what the deputy still holds of the guest's memory is replaced.
Expected<> check_room_at_home(const Guest& guest, Deputy& deputy) {
  if (rss_bytes(guest.lead()) < kFitsAnyHomeBytes || !guest.files.segments().empty()) return {};
  const u64 needed_kib = number_in(read_status(guest.lead()), "RssAnon");
  const std::optional<u64> free_kib = free_kib_at_home(deputy);
  if (!free_kib || needed_kib < *free_kib) return {};
  const std::string held = deputy.read_file("/proc/thread-self/smaps_rollup");
  if (needed_kib + number_in(held, "LazyFree") < *free_kib + number_in(held, "Anonymous")) return {};
  return failure(fmt::format("it has {} MiB, and its home only {} MiB free", needed_kib >> 10, *free_kib >> 10));
}

}  // namespace omig::host
