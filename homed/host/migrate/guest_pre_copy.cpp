// SPDX-License-Identifier: Apache-2.0
// What a guest contributes to a pre-copy: the tracking of its writes, and pauses that slow it.
#include <fcntl.h>
#include <sys/syscall.h>

#include "homed/host/memory/restore.h"
#include "homed/host/migrate/guest_source.h"
#include "homed/host/process/home_room.h"
#include "homed/host/ptrace/saved_registers.h"
#include "homed/host/ptrace/sleep_probe.h"
#include "homed/host/stops/stops.h"
#include "lib/abi/userfaultfd.h"

namespace omig::host {
namespace {

// The filter traps both calls. The server lets them pass while the tracer says that they are its own.
Fd open_userfaultfd(GuestThread& thread, const EngineHead& engine) {
  const SavedRegisters saved(thread.tid);
  if (!saved) return {};
  const auto call = [&](long nr, u64 argument) {
    thread.injected_call = nr;
    const long result = inject_syscall(thread.tid, engine.gadget, nr, {&argument, 1});
    thread.injected_call = -1;
    return result;
  };
  Fd copy;
  if (const long fd = call(SYS_userfaultfd, O_CLOEXEC | abi::kUffdUserModeOnly); fd >= 0) {
    copy = fd_of(thread.guest->pid, static_cast<u64>(fd));
    call(SYS_close, static_cast<u64>(fd));
  }
  return copy;
}

// An interrupt would end a sigtimedwait with EINTR, and could be taken for the end of a ppoll.
bool may_be_paused(const GuestThread& thread) {
  const CallState::View call = thread.call.view();
  const TraceState& trace = thread.trace;
  return !trace.stopped && !trace.birth && !trace.suspended && !call.in_call && call.awaited == 0 &&
         !thread.has_signal_for_poll();
}

// After an interrupt the freeze cannot tell when a wait for a relative time ends, and that would start again.
bool may_be_paused_asleep(const GuestThread& thread) {
  return !thread.call.view().in_call && !probe_sleep(thread.guest->pid, thread.tid);
}

}  // namespace

Expected<> GuestSource::while_frozen(const std::function<void()>& work) {
  // Resuming it would undo that, and one that is to die at home would die here.
  if (guest_.freezing) return failure(ErrorCode::busy, "busy: it is going home by itself, try again");
  if (const Expected<Snapshot> frozen = freeze(); !frozen) return failure(frozen.error());
  work();
  resume();
  return {};
}

// A guest that was forked here has no userfaultfd yet, nor has one whose last move has failed. Checkpoints go on using
// theirs, but its marks no longer say what home has.
WriteTracker GuestSource::start_tracker(const Ranges& areas) {
  HomeMemory& home = guest_.home_memory;
  home.copy = {};
  WriteTracker tracker;
  if (protection_interval(guest_).count() != 0)
    tracker.userfaultfd = Fd(fcntl(home.writes.userfaultfd.get(), F_DUPFD_CLOEXEC, 0));
  else
    tracker.userfaultfd = std::move(home.writes.userfaultfd);
  if (!tracker.userfaultfd)
    guest_.context.tracer.run([&] { tracker.userfaultfd = open_userfaultfd(*threads_.front(), engine_); });
  tracker.start(guest_.lead(), areas);
  return tracker;
}

Expected<std::optional<WriteTracker>> GuestSource::track_writes(std::span<const Preparation> prepared) {
  if (prepared.empty() || !may_run_on() || rss_bytes(guest_.lead()) < kLargeGuestBytes) return std::nullopt;
  std::optional<WriteTracker> tracker;
  if (Expected<> frozen = while_frozen([&] { tracker = start_tracker(areas_of(prepared)); }); !frozen)
    return failure(frozen.error());
  return tracker;
}

// A thread that writes in bursts is seldom found running, so it is also stopped in a sleep that follows one. No trapped
// call is interrupted, and home is not involved.
bool GuestSource::pause() {
  Guest::Threads running = guest_.threads();
  std::erase_if(running, [&](const auto& thread) {
    const ProcStat stat = read_thread_stat(guest_.pid, thread->tid).value_or(ProcStat());
    u64& faults = faults_by_thread_.try_emplace(thread->tid, stat.minor_faults).first->second;
    const bool has_written = std::exchange(faults, stat.minor_faults) != stat.minor_faults;
    return stat.state != 'R' && (!has_written || !may_be_paused_asleep(*thread));
  });
  guest_.context.tracer.run([&] {
    if (guest_.is_ending()) return;
    guest_.is_paused = true;
    for (const auto& thread : running) {
      if (!may_be_paused(*thread)) continue;
      thread->trace.may_have_interrupt = true;
      thread->interrupt();
    }
  });
  return !guest_.is_ending();
}

void GuestSource::unpause() {
  guest_.context.tracer.run([&] {
    guest_.is_paused = false;
    if (guest_.is_ending()) return;  // Its numbers may be another's.
    for (const auto& thread : guest_.threads())
      if (std::exchange(thread->trace.paused, false)) on_event_stop(*thread, SIGTRAP);
  });
}

}  // namespace omig::host
