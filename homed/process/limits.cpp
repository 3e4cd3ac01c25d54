// SPDX-License-Identifier: Apache-2.0
// The limits on threads, mappings and descriptors that a process must be within to leave home.
#include <fmt/format.h>
#include <sys/resource.h>
#include <sys/uio.h>

#include <algorithm>

#include "homed/process/movable.h"
#include "homed/process/proc.h"
#include "lib/os/resource_limit.h"
#include "preload/engine/head.h"

namespace omig {
namespace {

// A process without an engine gets ours.
Expected<> check_threads(pid_t pid, u64 threads) {
  if (threads <= kMaxSlots) return {};
  EngineHead head{};
  const iovec local{&head, sizeof head};
  const iovec remote{reinterpret_cast<void*>(kEngineHeadAddress), sizeof head};
  const bool has_head = process_vm_readv(pid, &local, 1, &remote, 1, 0) == sizeof head;
  const u64 most = has_head ? max_threads_of(head) : kMaxThreads;
  if (threads <= most) return {};
  return failure(fmt::format("it has {} threads, and at most {} can move; {}", threads, most,
                             most < kMaxThreads ? "restart it under this release of omig" : "use fewer threads"));
}

// The engine maps a slot for each thread, and a few pages besides.
Expected<> check_mappings(u64 threads, u64 mappings) {
  constexpr u64 kSurelyAllowed = 4096;
  constexpr u64 kEnginesOwn = 8;
  const u64 needed = mappings + threads + kEnginesOwn;
  if (needed <= kSurelyAllowed) return {};
  if (mappings > kMostMappings)
    return failure(fmt::format("it has {} mappings, and at most {} can move; use fewer", mappings, kMostMappings));
  const auto allowed = leading_integer<u64>(read_file("/proc/sys/vm/max_map_count"));
  if (allowed == 0 || needed <= allowed) return {};
  return failure(
      fmt::format("a move needs {} mappings in it, and {} are allowed; raise vm.max_map_count", needed, allowed));
}

// The engine needs a link for each thread, one for signals, and a signalfd.
Expected<> check_descriptors(pid_t pid, u64 threads) {
  const rlimit limit = read_limit(pid, RLIMIT_NOFILE);
  const u64 first = first_engine_fd(limit.rlim_max);
  const auto is_in_the_way = [&](pid_t fd) {
    return static_cast<u64>(fd) >= first && static_cast<u64>(fd) < limit.rlim_max;
  };
  const auto taken = static_cast<u64>(std::ranges::count_if(list_numbers(proc_file(pid, "fd")), is_in_the_way));
  const u64 free = limit.rlim_max - first - taken;
  if (threads + 2 <= free) return {};
  // A deputy has its links already.
  if (const auto anchor = read_anchor(pid); anchor && anchor->where != Where::home) return {};
  return failure(
      fmt::format("a move needs {} descriptors in it, and its hard limit of {} leaves {} for that; "
                  "raise it (ulimit -Hn)",
                  threads + 2, limit.rlim_max, free));
}

}  // namespace

u64 room_for_deputy(u64 threads) {
  constexpr u64 kBuffersBytes = 3 << 20;
  return kBuffersBytes + threads * kSlotMapped;
}

// The signal relay polls two descriptors, which the kernel refuses under a lower limit. It interrupts calls with a
// queued signal.
Expected<> check_resource_limit(pid_t pid, u64 threads, u32 resource, u64 limit) {
  constexpr u64 kLeastBytes = 48 << 20;  // The deputy would take a noticeable part of less.
  if (resource == RLIMIT_NOFILE && limit < 2) return failure("its limit of descriptors is below 2 (ulimit -n)");
  if (resource == RLIMIT_SIGPENDING && limit == 0) return failure("its limit of queued signals is 0 (ulimit -i)");
  if ((resource != RLIMIT_AS && resource != RLIMIT_DATA) || limit == RLIM_INFINITY) return {};
  const char* const field = resource == RLIMIT_AS ? "VmSize" : "VmData";
  const u64 used = leading_integer<u64>(status_field(read_status(pid), field)) << 10;
  if (limit >= std::max(kLeastBytes, used + 2 * room_for_deputy(threads))) return {};
  return failure(fmt::format("its limit of {} MiB leaves too little memory for a move (ulimit -{})", limit >> 20,
                             resource == RLIMIT_AS ? 'v' : 'd'));
}

Expected<> check_limits(pid_t pid, u64 threads, u64 mappings) {
  for (const auto resource : {RLIMIT_NOFILE, RLIMIT_SIGPENDING, RLIMIT_AS, RLIMIT_DATA})
    if (auto fits = check_resource_limit(pid, threads, resource, read_limit(pid, resource).rlim_cur); !fits)
      return fits;
  return check_threads(pid, threads).and_then([&] { return check_mappings(threads, mappings); }).and_then([&] {
    return check_descriptors(pid, threads);
  });
}

}  // namespace omig
