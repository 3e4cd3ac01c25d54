// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/home_waits.h"

#include <asm/ioctls.h>
#include <sys/syscall.h>

#include "homed/host/signal/local_waits.h"
#include "lib/base/clocks.h"

namespace omig::host {
namespace {

std::array<u64, 4> signature_of(const Request& request) {
  return {request.row.nr, request.args[0], request.args[1], request.args[2]};
}

// Returns nothing unless the call reads from a terminal.
std::optional<TerminalSettings> terminal_read_from(const Request& request) {
  TerminalSettings settings{};
  const bool reads = request.row.nr == SYS_read || request.row.nr == SYS_readv;
  if (reads &&
      request.home.call(SYS_ioctl, {request.args[0], TCGETS, Argument::out(writable_bytes_of(&settings))}) == 0)
    return settings;
  return std::nullopt;
}

// After a signal a terminal's time would begin anew natively too, so it counts only for a freeze.
u64 file_timeout_ns(const Request& request, const TimedWait& wait, const wire::Reply& reply, bool by_freeze) {
  if ((reply.flags & wire::kReplyTimesOut) != 0) {
    timeval time{};
    return request.home.socket_option(request.fd_arg(0), wait.option, writable_bytes_of(&time)) == 0 ? to_ns(time) : 0;
  }
  const auto settings = by_freeze ? terminal_read_from(request) : std::nullopt;
  return settings ? terminal_time_ns(*settings) : 0;
}

}  // namespace

void remember_wait(const Request& request, const wire::Reply& reply, bool by_freeze) {
  RestartState& restart = request.thread.restart;
  const auto wait = timed_wait(request.row.nr, request.args.data());
  if (!wait || restart.wait_deadline_ns != 0) return;  // If this was a rest already, its deadline stands.
  const auto read = [&](u64 from, void* to, u64 bytes) { return request.memory.read(GuestAddr{from}, to, bytes); };
  const u64 time_ns = wait->unit == TimedWait::Unit::file ? file_timeout_ns(request, *wait, reply, by_freeze)
                                                          : time_asked_ns(*wait, request.args.data(), read);
  if (time_ns == 0) return;
  const std::chrono::nanoseconds waited = SteadyClock::now() - request.thread.call.view().since;
  restart.wait_deadline_ns = monotonic_ns() - static_cast<u64>(waited.count()) + time_ns;
  restart.wait_call = signature_of(request);
}

u64 shorten_wait(const Request& request, syscalls::Prepared* call) {
  RestartState& restart = request.thread.restart;
  if (restart.wait_deadline_ns == 0) return 0;
  const auto wait = timed_wait(request.row.nr, request.args.data());
  if (!wait || signature_of(request) != restart.wait_call) {
    restart.wait_deadline_ns = 0;  // The program has gone on to something else.
    return 0;
  }
  if (wait->unit == TimedWait::Unit::file) return restart.wait_deadline_ns;
  timespec left = time_left(restart.wait_deadline_ns);
  if (wait->unit == TimedWait::Unit::milliseconds) {
    const auto time =
        std::chrono::ceil<milliseconds>(std::chrono::seconds(left.tv_sec) + std::chrono::nanoseconds(left.tv_nsec));
    call->edit_call([&](wire::Call& described) { described.args[wait->argument] = static_cast<u64>(time.count()); });
    return 0;
  }
  if (wait->unit == TimedWait::Unit::timeval) left.tv_nsec /= 1000;
  syscalls::replace_input(call, wait->argument, bytes_of(left));
  return 0;
}

i64 result_of_timeout(const Request& request) {
  if (request.row.nr == SYS_connect) return -EINPROGRESS;
  return terminal_read_from(request) ? 0 : -EAGAIN;
}

}  // namespace omig::host
