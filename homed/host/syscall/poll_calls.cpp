// SPDX-License-Identifier: Apache-2.0
// poll and select, where all their descriptors are of files that are always ready.
#include <poll.h>
#include <sys/syscall.h>

#include <bit>

#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

bool is_always_ready(const Request& request, HomeFd fd) {
  const auto file = table_of(request).find(fd);
  return file && (file->is_local || file->type == FileType::null);
}

Verdict poll_one(Request& request) {
  const std::optional<pollfd> asked = request.int_arg(1) == 1 ? request.read<pollfd>(request.args[0]) : std::nullopt;
  if (!asked || !is_always_ready(request, HomeFd{asked->fd})) return Verdict::forward();
  const auto ready = static_cast<short>(asked->events & (POLLIN | POLLOUT | POLLRDNORM | POLLWRNORM));
  const GuestAddr answer{request.args[0] + offsetof(pollfd, revents)};
  return ready != 0 && request.memory.write(answer, &ready, sizeof ready) ? Verdict::answer(1) : Verdict::forward();
}

bool has_valid_timeout(const Request& request) {
  if (request.args[4] == 0) return true;
  const std::optional<timespec> time = request.read<timespec>(request.args[4]);
  const u64 parts = request.row.nr == SYS_select ? 1'000'000 : 1'000'000'000;
  return time && time->tv_sec >= 0 && static_cast<u64>(time->tv_nsec) < parts;
}

// ffmpeg keeps looking for keys on its input, which under xargs is /dev/null. No time passes, so the timeout stays.
Verdict select_among_few(Request& request) {
  const i32 count = request.int_arg(0);
  if (count <= 0 || count >= 64 || request.args[3] != 0 || (request.row.nr != SYS_select && request.args[5] != 0) ||
      !has_valid_timeout(request))
    return Verdict::forward();
  int ready = 0;
  for (const u64 address : {request.args[1], request.args[2]}) {
    if (address == 0) continue;
    const std::optional<u64> set = request.read<u64>(address);
    if (!set || *set >> count != 0) return Verdict::forward();
    for (u64 rest = *set; rest != 0; rest &= rest - 1, ++ready)
      if (!is_always_ready(request, HomeFd{std::countr_zero(rest)})) return Verdict::forward();
    // The set comes back as it is, but the call fails if it cannot be written.
    if (!request.memory.write(GuestAddr{address}, &*set, sizeof *set)) return Verdict::forward();
  }
  return ready != 0 ? Verdict::answer(ready) : Verdict::forward();
}

}  // namespace

Verdict poll_file(Request& request) {
  return request.row.nr == SYS_poll ? poll_one(request) : select_among_few(request);
}

}  // namespace omig::host::cached
