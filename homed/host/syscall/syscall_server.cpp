// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/syscall_server.h"

#include <fmt/format.h>
#include <poll.h>
#include <sys/syscall.h>

#include <bit>
#include <numeric>

#include "homed/host/coherence/copy_checks.h"
#include "homed/host/process/process_table.h"
#include "homed/host/signal/signal_relay.h"
#include "homed/host/syscall/forwarded_call.h"
#include "homed/host/syscall/protected_calls.h"
#include "homed/host/syscall/remote_mmap.h"
#include "homed/host/syscall/shared_calls.h"
#include "lib/base/printable.h"

namespace omig::host {

// One thread at a time works on it.
struct SyscallServer::Call {
  Call(std::shared_ptr<void> owner, std::shared_ptr<GuestThread> of, const seccomp_notif& notification,
       const syscalls::Row& table_row)
      : visit(std::move(owner)),
        thread(std::move(of)),
        id(notification.id),
        memory(*thread),
        row(row_for_remote_memory(*thread->guest, table_row, notification.data)),
        request{row, {}, *thread, thread->deputy, memory} {
    std::ranges::copy(notification.data.args, request.args.begin());
    if (recovery != nullptr)
      request.is_covered =
          recovery->take_cover(thread->home_tid, row.nr, request.args, notification.data.instruction_pointer);
  }

  bool was_at_home() const { return forwarded || (request.may_block && thread->deputy.last_seq() != seq_before); }
  // The tracer waits for the calls that it injects, which are those of a frozen thread and this one.
  bool may_be_injected() const { return thread->trace.frozen || row.nr == SYS_rt_sigaction; }

  // This is done when its thread goes on.
  void account(Verdict::Kind outcome) {
    Guest& guest = *thread->guest;
    if (was_at_home() && (!request.is_quiet || outcome == Verdict::Kind::interrupt))
      forwarded ? forwarded->note_news() : guest.cache.news().note();
    drop_replicas_after(request, was_at_home());
    request.at_home.reset();
    take_waits(&waits);
    if (forwarded) ++waits[0];
    static const char* const traced = std::getenv("OMIG_TRACE_CALLS");
    const bool has_waited = std::ranges::max(waits) != 0;
    if (traced != nullptr && (has_waited || std::string_view(traced) == "all")) trace(SteadyClock::now() - began);
    if (!has_waited) return guest.calls.count_local();
    // Runtimes have a thread that only sleeps and looks at the others, and its lateness holds nobody up.
    if ((row.nr == SYS_nanosleep || row.nr == SYS_clock_nanosleep) && guest.thread_count() > 1)
      return guest.calls.count_waits(row.name, waits);
    guest.calls.count_system_call(row.name, waits);
    const std::chrono::nanoseconds waited = SteadyClock::now() - began;
    guest.calls.count_wait(waited);
    guest.job_meter.count_wait(row.name, std::reduce(waits.begin(), waits.end()), waited, may_have_blocked());
  }

  // Such a call would have waited at home too, so only its round trip is lost.
  bool may_have_blocked() const {
    if (waits[0] == 0 || row.restart == syscalls::Restart::never) return false;
    return row.handler != syscalls::Handler::open ||
           (request.opening && S_ISFIFO(std::bit_cast<struct stat>(request.opening->described.status).st_mode));
  }

  void trace(std::chrono::nanoseconds waited) {
    std::string path, reasons;
    for (const size_t i : {1, 0})
      if (row.args.at(i).kind == syscalls::ShapeKind::path)
        memory.read_string(GuestAddr{request.args.at(i)}, &path, 200);
    for (size_t i = 0; i < waits.size(); ++i)
      if (waits.at(i) != 0) reasons += fmt::format(", {} for {}", waits.at(i), kWaitReasons.at(i));
    fmt::print(stderr, "omig-host: {} {}({}): {} us{}\n", thread->home_tid.value, row.name,
               path.empty() ? fmt::format("{}, {}", request.int_arg(0), request.int_arg(1)) : printable(path),
               waited / std::chrono::microseconds(1), reasons);
  }

  const std::shared_ptr<void> visit;
  const std::shared_ptr<GuestThread> thread;
  const u64 id;
  Recovery* const recovery = recovery_of(*thread->guest);
  const u64 seq_before = thread->deputy.last_seq();
  const SteadyClock::time_point began = SteadyClock::now();
  GuardedMemory memory;
  const syscalls::Row row;
  Request request;
  std::optional<ForwardedCall> forwarded;
  std::vector<u8> record;
  Waits waits{};
};

bool SyscallServer::on_ready(long events) {
  if (const auto notification = (events & POLLIN) != 0 ? listener_.receive() : std::nullopt) begin(*notification);
  return !Listener::has_ended(events);
}

bool SyscallServer::is_waiting_for_replies() const { return context_.processes.all_await_replies(); }

void SyscallServer::begin(const seccomp_notif& notification) {
  std::shared_ptr<GuestThread> thread = context_.processes.find_thread(HostTid{static_cast<i32>(notification.pid)});
  if (!thread) return listener_.answer(notification.id, -ENOSYS);
  if (const long own = thread->injected_call; own >= 0 && own == notification.data.nr)
    return listener_.let_run(notification.id);
  thread->take_over();
  RestartState& restart = thread->restart;
  if (restart.cut.local) restart.cut = {};
  restart.eintr_ok = restart.waits_here = false;
  thread->call.set_mask(std::nullopt);
  thread->mapped_copy.reset();
  thread->copies_file = false;
  thread->guest->home_watch.note_call();
  const syscalls::Row* const row = syscalls::find(static_cast<u32>(notification.data.nr));
  if (row != nullptr)
    return decide(std::make_shared<Call>(context_.executor.owner(), std::move(thread), notification, *row));
  restart.cut = {};
  // No kernel has these numbers. Julia asks with one of them whether the debugger rr is recording it.
  if (constexpr int kFirst = 1000, kLast = 0xffff; notification.data.nr >= kFirst && notification.data.nr <= kLast) {
    thread->hand_over();
    return listener_.answer(notification.id, -ENOSYS);
  }
  go_home(thread, notification.id, fmt::format("it needs syscall {}", static_cast<u32>(notification.data.nr)));
}

void SyscallServer::decide(const CallPtr& call) {
  if (call->request.may_block) call->thread->call.begin();
  if (!call->request.may_block && call->thread->guest->files.is_paging())
    return on_worker(call, &SyscallServer::decide);
  Verdict verdict = call->memory.review(call->recovery != nullptr ? dispatch_protected(call->request, *call->recovery)
                                                                  : dispatch(call->request));
  take_waits(&call->waits);
  if (verdict.kind == Verdict::Kind::needs_worker) return on_worker(call, &SyscallServer::decide);
  const CutCall cut = std::exchange(call->thread->restart.cut, {});
  if (verdict.kind == Verdict::Kind::checkpoint || (verdict.kind == Verdict::Kind::go_home && cut.done_bytes != 0))
    call->thread->restart.cut = cut;
  if (verdict.kind != Verdict::Kind::forward) return carry_out(call, std::move(verdict), nullptr);
  call->forwarded.emplace(call->request, cut);
  prepare(call);
}

void SyscallServer::prepare(const CallPtr& call) {
  Verdict verdict = call->memory.review(call->forwarded->prepare(), &call->forwarded->outputs());
  if (verdict.kind != Verdict::Kind::forward)
    return carry_out(call, call->forwarded->keep_progress(std::move(verdict)), &SyscallServer::prepare);
  const bool fits_loop = !call->forwarded->has_deadline() && call->forwarded->message().size() <= wire::kMaxRecord;
  if (!call->request.may_block)
    return fits_loop ? send_from_loop(call) : on_worker(call, &SyscallServer::send_from_worker);
  if (!fits_loop) return send_from_worker(call);
  call->request.may_block = false;  // The call may wait at home for long, and should not hold a thread meanwhile.
  context_.executor.loop().post([this, call] { send_from_loop(call); });
}

void SyscallServer::send_from_loop(const CallPtr& call) {
  SealedLink& link = call->thread->deputy.link();
  call->record.clear();
  if (link.has_input() || !link.seal(call->forwarded->message(), &call->record))
    return on_worker(call, &SyscallServer::send_from_worker);
  receive_on_loop(call, call->record);
}

// A call that blocks at home gives its thread back. At a limit of threads the call that would end it may need that.
void SyscallServer::send_from_worker(const CallPtr& call) {
  constexpr int kUsualReplyMs = 100;
  SealedLink& link = call->thread->deputy.link();
  const std::span<const u8> message = call->forwarded->message();
  if (!link.send(message.data(), message.size())) return call->thread->guest->on_deputy_lost();
  pollfd reply{link.get(), POLLIN, 0};
  if (call->forwarded->has_deadline() || link.has_input() || link.has_failed() || poll(&reply, 1, kUsualReplyMs) != 0)
    return conclude(call);
  take_waits(&call->waits);
  call->request.may_block = false;
  context_.executor.loop().post([this, call] { receive_on_loop(call, {}); });
}

// If the connection fails, a worker finds out whether the deputy comes back.
void SyscallServer::receive_on_loop(const CallPtr& call, std::span<const u8> to_send) {
  const SealedLink::Inbox inbox = call->thread->deputy.link().inbox();
  call->thread->awaits_reply = true;
  context_.executor.loop().io().exchange(inbox.fd, to_send, inbox.room, [this, call](long received) {
    SealedLink& link = call->thread->deputy.link();
    call->thread->awaits_reply = false;
    if (received <= 0) return on_worker(call, &SyscallServer::conclude);
    link.received(static_cast<size_t>(received));
    if (link.has_input() || link.has_failed())
      conclude(call);
    else
      receive_on_loop(call, {});
  });
}

void SyscallServer::conclude(const CallPtr& call) {
  Verdict verdict = call->forwarded->keep_progress(call->forwarded->conclude());
  if (verdict.kind != Verdict::Kind::forward) return carry_out(call, std::move(verdict), &SyscallServer::conclude);
  ++call->waits[0];
  const CutCall rest = call->forwarded->rest();
  call->forwarded.emplace(call->request, rest);
  on_worker(call, &SyscallServer::prepare);
}

void SyscallServer::on_worker(const CallPtr& call, Step step) {
  call->request.may_block = true;
  context_.executor.on_worker([this, call, step] {
    waits_of_this_thread = {};
    (this->*step)(call);
  });
}

void SyscallServer::carry_out(const CallPtr& call, Verdict verdict, Step again) {
  GuestThread& thread = *call->thread;
  if (verdict.kind != Verdict::Kind::needs_worker) call->account(verdict.kind);
  if (verdict.descriptor && !listener_.install(call->id, verdict.descriptor->get(), verdict.descriptor_at)) {
    if (!verdict.is_descriptor_optional) return go_home(call->thread, call->id, "it cannot map a file there");
    verdict.afterwards = nullptr;
  }
  // A copy counts as mapped while it lives (held_files.h), and the guest may unmap it before this thread runs again.
  verdict.descriptor.reset();
  switch (verdict.kind) {
    case Verdict::Kind::needs_worker: return on_worker(call, again);
    case Verdict::Kind::go_home: return go_home(call->thread, call->id, std::move(verdict.reason));
    case Verdict::Kind::interrupt: return interrupt(call->thread, call->id, verdict.value != 0);
    case Verdict::Kind::checkpoint:
      thread.call.begin();
      return context_.recaller.checkpoint_for_call(thread.guest,
                                                   [this, call] { interrupt(call->thread, call->id, false); });
    case Verdict::Kind::answer:
      if (call->recovery != nullptr) note_protected_result(call->request, *call->recovery, verdict.value);
      if (verdict.afterwards) return answer_and_stop(call, verdict);
      return answer_unless_deferred(call, verdict.value);
    case Verdict::Kind::run_here:
      thread.call.end();
      thread.hand_over();
      listener_.let_run(call->id);
      if (verdict.afterwards) verdict.afterwards();
      return;
    case Verdict::Kind::forward:
    case Verdict::Kind::ended: return;
  }
}

void SyscallServer::answer_unless_deferred(const CallPtr& call, i64 result) {
  Guest& guest = *call->thread->guest;
  DeferredResults& for_freeze = guest.signals->deferred_results();
  DeferredResults* const deferred = guest.behind_fork.is_deferring()                   ? &guest.behind_fork
                                    : for_freeze.is_deferring() && call->was_at_home() ? &for_freeze
                                                                                       : nullptr;
  if (deferred == nullptr || call->may_be_injected()) return answer(call, result);
  call->thread->call.begin();  // There is nothing to abort any more.
  deferred->add(call->thread->tid, [this, call, result, is_last = deferred == &for_freeze] {
    is_last ? answer(call, result) : answer_unless_deferred(call, result);
  });
}

void SyscallServer::answer(const CallPtr& call, i64 result) {
  GuestThread& thread = *call->thread;
  if (copies_need_check(*thread.guest) && !call->may_be_injected()) return answer_after_check(call, result);
  thread.call.end();
  thread.hand_over();
  listener_.answer(call->id, result);
}

// The interrupt stops the thread before it takes a signal or executes an instruction.
void SyscallServer::answer_and_stop(const CallPtr& call, const Verdict& verdict) {
  GuestThread& thread = *call->thread;
  bool is_stopped = false;
  run_on_tracer(thread, [&] {
    thread.interrupt();
    thread.call.end();
    listener_.answer(call->id, verdict.value);
    is_stopped = thread.trace.stopped = wait_stop(thread.tid) >= 0;
  });
  if (is_stopped) verdict.afterwards();
}

// If the guest goes home instead, the thread stops before its next instruction.
void SyscallServer::answer_after_check(const CallPtr& call, i64 result) {
  call->thread->call.begin();
  check_copies_then(*call->thread, [this, call, result] {
    call->thread->renew_freeze();
    call->thread->call.end();
    listener_.answer(call->id, result);
  });
}

// The call counts as in flight until the freeze is under way. Wherever the thread wakes up, it issues it again.
void SyscallServer::go_home(const std::shared_ptr<GuestThread>& thread, u64 id, std::string reason) {
  thread->call.begin();
  context_.recaller.recall_for_call(thread->guest, std::move(reason),
                                    [this, thread, id] { interrupt(thread, id, false); });
}

// R6: ERESTARTSYS makes the guest's kernel run a handler and restart the call or not. The interrupt before it makes
// sure that the kernel looks at the result even if another thread has taken the signal meanwhile.
void SyscallServer::interrupt(const std::shared_ptr<GuestThread>& thread, u64 id, bool had_begun) {
  context_.tracer.post([this, thread, id, had_begun] {
    thread->restart.eintr_ok = had_begun && !thread->guest->freezing;
    thread->interrupt();
    thread->call.end();
    listener_.answer(id, kRestartSys);
  });
}

}  // namespace omig::host
