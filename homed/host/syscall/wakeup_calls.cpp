// SPDX-License-Identifier: Apache-2.0
// A thread writes to an eventfd, its event loop returns from epoll_wait, and reads the eventfd. While home's epoll
// descriptor has nothing else to report, all three are answered here, and the write and the read cancel out.
#include <fmt/format.h>
#include <linux/kcmp.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/syscall.h>

#include "homed/host/files/epoll_info.h"
#include "homed/host/net/counters.h"
#include "homed/host/process/recovery.h"
#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

using Locked = DescriptorTable::Locked;
using std::chrono::milliseconds;

constexpr u64 kOne = 1;

// Returns the poller unless the loop's next turn is left to home, or one of its calls is there already.
FilePtr served_poller(const Locked& eventfd) {
  FilePtr poller = eventfd->wakeup->poller.lock();
  const auto is_free = [](const OpenFile& file) { return file.calls_at_home == 0 && !file.numbers.empty(); };
  return eventfd->wakeup->is_expected && poller && is_free(*poller) && is_free(*eventfd.file) ? poller : nullptr;
}

bool is_idle(const Request& request, const Locked& eventfd) {
  const Observation& idle = eventfd->wakeup->idle;
  return served_poller(eventfd) && request.guest().cache.news().holds(idle) &&
         !table_of(request).may_have_raised_event(idle);
}

// Returns the eventfd's data unless the poller has anything ready. Its list names each file by the number that it had
// when it was added, so kcmp has to confirm that.
std::optional<u64> ask_home(Request& request, HomeFd poller, HomeFd eventfd, const Observation& before,
                            Observation* seen) {
  constexpr std::string_view kTarget = "anon_inode:[eventfd]";
  const std::string link = fmt::format("/proc/thread-self/fd/{}", eventfd.value);
  const std::string path = fmt::format("/proc/thread-self/fdinfo/{}", poller.value);
  std::string target(kTarget.size() + 1, '\0'), info(2 * kPageSize, '\0');
  const auto room_in = [](std::string& text) {
    return Argument::out_up_to({reinterpret_cast<u8*>(text.data()), text.size()});
  };
  const kcmp_epoll_slot slot{static_cast<u32>(poller.value), static_cast<u32>(eventfd.value), 0};
  const pollfd readiness{poller.value, POLLIN, 0};
  const i32 tid = request.thread.home_tid.value;
  std::optional<u64> data;
  observe(request,
          {{SYS_readlinkat, {AT_FDCWD, Argument::text(link), room_in(target), target.size()}},
           {wire::kReadFileCall, {Argument::text(path), room_in(info), info.size()}},
           {SYS_kcmp, {tid, tid, KCMP_EPOLL_TFD, eventfd, Argument::in(bytes_of(slot))}},
           {SYS_poll, {Argument::in(bytes_of(readiness)), 1, 0}}},
          seen, [&](std::span<const long> results) {
            const auto length = static_cast<u64>(results[1]);
            if (results[0] == std::ssize(kTarget) && target.starts_with(kTarget) && length < info.size() &&
                results[2] == 0 && results[3] == 0)
              data = data_of_sole_eventfd(std::string_view(info).substr(0, length), eventfd);
            return data && before.asked_at != 0 && before.knowledge == request.guest().cache.news().knowledge();
          });
  return data;
}

// If something is ready, the call has been held up in vain for the round trip and for the time that it has `waited`.
void renew(Request& request, Locked& eventfd, const FilePtr& poller, SteadyClock::duration waited) {
  Wakeup& wakeup = *eventfd->wakeup;
  const HomeFd poller_fd{poller->numbers.front()}, fd{eventfd->numbers.front()};
  const Observation before = std::exchange(wakeup.idle, {});
  Observation seen;
  wakeup.is_asking = true;
  eventfd.lock.unlock();
  const std::optional<u64> data = ask_home(request, poller_fd, fd, before, &seen);
  eventfd.lock.lock();
  wakeup.is_asking = false;
  wakeup.changed.notify_all();
  wakeup.round_trip = SteadyClock::now() - seen.since;
  if (!data || wakeup.poller.lock() != poller) return wakeup.note_failure(waited + wakeup.round_trip);
  wakeup.idle = seen;
  wakeup.event_data = *data;
}

Verdict leave_to_home(const Locked& eventfd) {
  eventfd->wakeup->leave_to_home();
  return Verdict::forward();
}

// Returns a verdict unless the poller is known to be idle. A question would take a held write home before it.
std::optional<Verdict> ensure_idle(Request& request, Locked& eventfd, SteadyClock::duration waited = {}) {
  Wakeup& wakeup = *eventfd->wakeup;
  if (is_idle(request, eventfd)) return std::nullopt;
  const FilePtr poller = served_poller(eventfd);
  if (!poller || wakeup.is_held) return leave_to_home(eventfd);
  if (!request.may_block) return Verdict::needs_worker();
  if (wakeup.is_asking) {
    note_wait(WaitReason::deputy);
    wakeup.changed.wait(eventfd.lock, [&] { return !wakeup.is_asking; });
  } else {
    renew(request, eventfd, poller, waited);
  }
  return is_idle(request, eventfd) ? std::nullopt : std::optional(leave_to_home(eventfd));
}

// This is about as long as one observation holds. Signals and freezes wait meanwhile.
SteadyClock::duration longest_wait(const Wakeup& wakeup) {
  return std::clamp<SteadyClock::duration>(2 * wakeup.round_trip, milliseconds(10), milliseconds(50));
}

// Returns a verdict unless another thread has written to the eventfd.
std::optional<Verdict> await_write(Request& request, Locked& eventfd) {
  if (!request.may_block) return Verdict::needs_worker();
  Wakeup& wakeup = *eventfd->wakeup;
  const SteadyClock::duration limit = longest_wait(wakeup);
  const SteadyClock::time_point began = SteadyClock::now(), end = began + limit;
  for (;;) {
    const auto is_decided = [&] { return wakeup.is_held || !wakeup.is_expected; };
    if (!wakeup.changed.wait_until(eventfd.lock, std::min(end, wakeup.idle.until), is_decided) &&
        SteadyClock::now() >= end && !wakeup.is_asking)
      wakeup.note_failure(limit);
    std::optional<Verdict> verdict = ensure_idle(request, eventfd, SteadyClock::now() - began);
    if (verdict || wakeup.is_held) return verdict;
  }
}

// A wait that is given up here after two questions must still be in time, and have some left in which a signal can end
// it at home.
bool can_wait_here(const Request& request, const Wakeup& wakeup) {
  constexpr u32 kMostEvents = INT32_MAX / sizeof(epoll_event);
  constexpr milliseconds kForSignals{10};
  const auto count = static_cast<u32>(request.args[2]);
  const milliseconds timeout{request.int_arg(3)};
  const RestartState& restart = request.thread.restart;
  return count - 1 < kMostEvents && request.args[1] <= kEndOfAddresses - count * sizeof(epoll_event) &&
         (request.row.nr == SYS_epoll_wait || request.args[4] == 0) && restart.cut.how == wire::CutShort::no &&
         restart.wait_deadline_ns == 0 &&
         (wakeup.is_held || timeout.count() <= 0 ||
          timeout >= longest_wait(wakeup) + 2 * wakeup.round_trip + kForSignals);
}

Verdict report_events(Request& request, Locked eventfd) {
  if (!can_wait_here(request, *eventfd->wakeup)) return leave_to_home(eventfd);
  if (std::optional<Verdict> verdict = ensure_idle(request, eventfd)) return *verdict;
  if (!eventfd->wakeup->is_held) {
    if (request.int_arg(3) == 0) return Verdict::answer(0);
    if (std::optional<Verdict> verdict = await_write(request, eventfd)) return *verdict;
  }
  const epoll_event event{EPOLLIN, {.u64 = eventfd->wakeup->event_data}};
  eventfd.lock.unlock();
  return request.write(request.args[1], event) ? Verdict::answer(1) : Verdict::forward();
}

}  // namespace

Verdict await_events(Request& request) {
  Locked file = table_of(request).find(request.fd_arg(0));
  request.thread.last_poller = file.file;
  if (!file) return Verdict::forward();
  const FilePtr poller = std::exchange(file.file, file->woken_by.lock());
  if (!file || file->wakeup->poller.lock() != poller) return Verdict::forward();
  const SteadyClock::time_point began = SteadyClock::now();
  const Verdict verdict = report_events(request, std::move(file));
  if (const i64 timeout_ms = request.int_arg(3); timeout_ms > 0 && verdict.kind == Verdict::Kind::forward)
    request.args[3] = std::max<i64>(timeout_ms - (SteadyClock::now() - began) / milliseconds(1), 1);
  return verdict;
}

bool uses_wakeup(const Request& request, const Locked& file) {
  return file && file->wakeup && file->wakeup->is_expected &&
         (request.row.nr == SYS_read || request.row.nr == SYS_write) && request.args[2] >= sizeof kOne;
}

Verdict raise_wakeup(Request& request, Locked eventfd) {
  eventfd.lock.unlock();
  const bool adds_one = request.args[2] == sizeof kOne && request.read<u64>(request.args[1]) == kOne;
  eventfd.lock.lock();
  if (!adds_one) return leave_to_home(eventfd);
  if (std::optional<Verdict> verdict = ensure_idle(request, eventfd)) return *verdict;
  return table_of(request).hold_wakeup(eventfd) ? Verdict::answer(sizeof kOne) : Verdict::forward();
}

// A count of 1 is read in the same way with and without EFD_SEMAPHORE.
Verdict take_wakeup(Request& request, Locked eventfd) {
  const auto is_here = [&] { return eventfd->wakeup->is_held && is_idle(request, eventfd); };
  if (!is_here() || !is_buffer(request.args[1], request.args[2])) return Verdict::forward();
  eventfd.lock.unlock();
  if (!request.write(request.args[1], kOne)) return Verdict::forward();
  eventfd.lock.lock();
  if (!is_here()) return Verdict::forward();
  eventfd->wakeup->is_held = false;
  ++eventfd->wakeup->turns;
  return Verdict::answer(sizeof kOne);
}

// Only ask_home() finds out whether it is an eventfd at all.
void after_read_at_home(Request& request, i64 result) {
  const FilePtr poller = request.thread.last_poller.lock();
  if (!poller || result != sizeof kOne || recovery_of(request.guest()) != nullptr ||
      request.read<u64>(request.args[1]) != kOne)
    return;
  const Locked file = table_of(request).lock(request.file);
  if (file->type != FileType::other && file->type != FileType::unknown) return;
  if (!file->wakeup) file->wakeup = std::make_shared<Wakeup>();
  Wakeup& wakeup = *file->wakeup;
  if (wakeup.reads_to_skip != 0) return void(--wakeup.reads_to_skip);
  wakeup.poller = poller;
  wakeup.idle = {};
  wakeup.round_trip = SteadyClock::now() - request.asked.since;
  wakeup.is_expected = true;
  poller->woken_by = file.file;
}

}  // namespace omig::host::cached
