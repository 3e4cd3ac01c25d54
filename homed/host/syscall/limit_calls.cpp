// SPDX-License-Identifier: Apache-2.0
// Calls that set a limit of the guest's own. It binds the deputy too, and some act where the program runs.
#include <sys/syscall.h>

#include "homed/host/signal/signal_relay.h"
#include "homed/host/syscall/handlers.h"
#include "homed/process/movable.h"

namespace omig::host::handlers {
namespace {

struct NewLimit {
  u32 resource = 0;
  image::Limit limit;
};

std::optional<NewLimit> own_new_limit(const Request& request) {
  const size_t first = request.row.nr == SYS_prlimit64 ? 1 : 0;  // That one names a process first.
  const bool is_own = first == 0 || request.int_arg(0) == 0 || request.int_arg(0) == request.guest().home_pid.value;
  const u64 limit_at = request.args.at(first + 1);
  const auto limit = is_own && limit_at != 0 ? request.read<rlimit>(limit_at) : std::nullopt;
  if (!limit) return std::nullopt;
  return NewLimit{static_cast<u32>(request.args.at(first)), {limit->rlim_cur, limit->rlim_max}};
}

}  // namespace

// Under a tight limit it could never go home again.
Verdict limit(Request& request) {
  const std::optional<NewLimit> wanted = own_new_limit(request);
  if (!wanted) return Verdict::forward();
  const Guest& guest = request.guest();
  const Expected<> fits =
      check_resource_limit(request.thread.tid, guest.thread_count(), wanted->resource, wanted->limit.soft)
          .and_then([&] { return check_node_allows(wanted->resource, wanted->limit.soft, guest.context.facts.node); });
  return fits ? Verdict::forward() : Verdict::go_home(fits.error().message);
}

Verdict after_limit(Request& request, i64 result) {
  Guest& guest = request.guest();
  if (const std::optional<NewLimit> made = result == 0 ? own_new_limit(request) : std::nullopt) {
    guest.account.set_limit(guest, made->resource, made->limit);
    if (made->resource == RLIMIT_CPU) guest.signals->request_scan();
  }
  return Verdict::answer(result);
}

}  // namespace omig::host::handlers
