// SPDX-License-Identifier: Apache-2.0
#include "homed/host/visit.h"

#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include "homed/host/coherence/copy_checks.h"
#include "homed/host/coherence/robust_words.h"
#include "homed/host/migrate/home_destination.h"
#include "homed/host/process/home_room.h"
#include "homed/host/process/recovery.h"
#include "homed/host/shared/replicas.h"
#include "homed/host/signal/local_waits.h"
#include "homed/host/signal/signal_relay.h"
#include "homed/host/stops/stops.h"
#include "homed/host/stops/traps.h"
#include "homed/host/syscall/shared_calls.h"

namespace omig::host {
namespace {

bool comes_from_home(const image::Header& header) { return header.actions_known == 0; }

void queue_pending(const Guest& guest, const image::Pending& pending) {
  const auto thread = guest.thread(HomeTid{pending.tid});
  guest.signals->queue().add(thread.get(), siginfo_of(pending));
  if (thread) thread->signal_queued = true;
}

}  // namespace

Visit::Visit(const HostServices& host, VisitFacts facts, std::unique_ptr<Sandbox> sandbox)
    : host_(host),
      sandbox_(std::move(sandbox)),
      door_(facts.token),
      migrator_(context_, host.engine, {.rings = &host.rings, .connections = &host.connections},
                {door_, host.await_homed}),
      context_{std::move(facts), {host.loop, host.workers}, tracer_,    processes_,
               migrator_,        host.paged_files,          &host.rings},
      births_(context_, *sandbox_, door_, host.await_homed) {}

std::shared_ptr<GuestThread> Visit::adopt_thread(const std::shared_ptr<Guest>& guest, const image::Thread& captured,
                                                 pid_t tid, Arrival link) {
  auto thread = std::make_shared<GuestThread>(guest, HostTid{tid}, HomeTid{captured.tid}, std::move(link));
  thread->deputy.link().persist();
  RestartState& restart = thread->restart;
  restart.at_home = captured.restart_at_home != 0;
  restart.cut = {captured.cut_short, captured.done_bytes};
  thread->will_reissue(restart.cut, captured.regs);
  if (captured.sleep_deadline_ns != 0) {
    restart.wait_deadline_ns = captured.sleep_deadline_ns - static_cast<u64>(facts().monotonic_offset_ns);
    restart.wait_call = {captured.regs.rax, captured.regs.rdi, captured.regs.rsi, captured.regs.rdx};
  }
  thread->cpu.start(captured.shown, captured.unrecorded, thread_cpu(guest->pid, tid));
  return thread;
}

void Visit::adopt(Arrived arrived) {
  context_.executor.set_owner(weak_from_this());
  const image::Image& image = arrived.image;
  const auto guest = std::make_shared<Guest>(context_, HostTid{sandbox_->guest()}, image.header,
                                             image.threads.front().name, std::move(arrived.job));
  attach_signal_link(*guest, std::move(arrived.ear), arrived.links.front().thread.able, image.header.ear_excluded);
  guest->remote.adopt(image, arrived.replicated.has_value());
  guest->borrowed.adopt(
      std::move(arrived.borrowed), [&host = host_, pid = image.header.pid](const lending::Wish& wish) {
        nlohmann::json question = wish.to_json();
        question["pid"] = pid;
        return lending::Grant::from_json(host.ask_homed(std::move(question)).value_or(nlohmann::json::object()));
      });
  if (arrived.replicated)
    guest->replicas =
        std::make_shared<Replicas>(std::move(*arrived.replicated), views_to_watch(image, arrived.files.ids),
                                   [&news = guest->cache.news()] { news.note(); });
  guest->shared_copies.adopt(image, arrived.files.ids, seconds_at_home(*guest));
  guest->files.adopt(image, std::move(arrived.files));
  guest->jvm_counters.adopt(*guest, image);
  HomeMemory& home = guest->home_memory;
  home.vmas = image.home_vmas;
  home.writes.userfaultfd = std::move(arrived.write_tracker);
  // What home has kept of a guest from another node, or got in an attempt to go there, is not written down anywhere.
  home.dirty = !comes_from_home(image.header);
  if (arrived.home_keeps && guest->deputy.can(wire::kAbleToTakePages)) home.pages = HomeMemory::Pages::kept;
  if (comes_from_home(image.header)) {
    home.segments_as_came = hashes_of(guest->files.segments());
    home_signals_ = HomeSignals(image);
  }
  const image::Account& account = image.header.account;
  const image::CpuTime here = process_cpu(guest->pid);
  guest->cpu.start(account.shown, account.unrecorded, here);
  guest->job_meter.count_move();
  apply_cpu_limit(guest->pid, account, account.shown, here);
  guest->account.note_threads(guest->pid, image.threads.size());
  for (size_t i = 0; i < image.threads.size(); ++i) {
    const image::Thread& captured = image.threads[i];
    processes_.add(adopt_thread(guest, captured, arrived.tids.at(captured.tid), std::move(arrived.links[i])));
  }
  if (!guest->thread(guest->home_pid)) guest->idle_deputies.close(false);
  guest->memory_use.start(image.extras);
  guest->timers.adopt(image);
  guest->held_files.adopt();
  if (comes_from_home(image.header)) guest->home_watch.note_arrival();
  for (const i32 fd : image.extras.proc_fds) guest->proc_files.suspect(HomeFd{fd});
  if (comes_from_home(image.header))
    GuestTimers::disarm_at_home(guest->thread(HomeTid{image.threads.front().tid})->deputy, image.extras);
  for (const image::Pending& pending : image.pending) queue_pending(*guest, pending);
  server_.emplace(context_, std::move(arrived.listener));
  begin_recovery(*guest);
  guest->signals->start();
  guest->signals->await_queued(arrived.signals);
}

void Visit::settle_with_home(Guest& guest) {
  home_signals_.discard_duplicates(guest);
  const bool has_image = has_image_at_home(guest);
  if (has_image)
    keep_home_memory(guest, !home_signals_.has_pending());
  else
    discard_home_memory(guest);
  protector_.protect(guest, has_image && !home_signals_.has_pending());
}

void Visit::serve() {
  std::shared_ptr<Guest> first = processes_.guests().front();
  const std::chrono::seconds longest_absence = first->signals->link().connection().longest_absence();
  if (!adopt_robust_words(*first))
    migrator_.recall(first, kTooManyRobustWords);
  else if (holds_borrowed_robust_mutex(*first))
    migrator_.recall(first, kBorrowedRobustMutex);
  if (comes_from_home(first->header)) {
    settle_with_home(*first);
  } else {
    first->signals->end_silence();  // Its former host has had all signals held at home.
    protector_.protect(*first, false);
  }
  const std::optional<std::string> outdated = check_copies(*first->threads().front());
  serving_ = true;
  door_.expect_births();
  context_.executor.loop().serve({shared_from_this(), &*server_});
  for (const auto& thread : first->threads())
    outdated ? execute_at_home(*thread, *outdated) : resume_with_rest_of_wait(*thread);
  watch_copies_of(first);
  first->signals->request_scan();
  first.reset();
  while (!processes_.empty()) tracer_.pump();
  await_deputies(longest_absence);
}

// A deputy that is cut off comes back, and must find here that its program has ended, and how.
void Visit::await_deputies(std::chrono::seconds longest_absence) {
  constexpr std::chrono::seconds kAtLeast{10};
  constexpr milliseconds kLookEvery{50};
  const auto deadline = SteadyClock::now() + std::max(kAtLeast, longest_absence);
  for (ProcessTable::Guests parting; !(parting = processes_.parting()).empty(); tracer_.pump(kLookEvery)) {
    const bool give_up = SteadyClock::now() >= deadline || !sandbox_->is_alive();
    for (const auto& guest : parting) give_up ? guest->end_links() : guest->stop_waiting_for_ended_deputy();
  }
  // A child whose parent has died in its fork would otherwise report the loss of this node.
  while (births_.is_forking()) tracer_.pump(kLookEvery);
}

void Visit::end() {
  sandbox_->destroy();
  tracer_.close();
}

void Visit::on_stop(pid_t tid, int status) {
  const std::shared_ptr<GuestThread> thread = processes_.find_thread(HostTid{tid});
  if (!thread) return births_.on_unknown_stop(tid);
  thread->take_over();
  thread->trace.stopped = true;
  const int signal = WSTOPSIG(status);
  user_regs_struct regs{};
  switch (const int event = status >> 16) {
    case PTRACE_EVENT_STOP: return on_event_stop(*thread, signal);
    case PTRACE_EVENT_SECCOMP:
      if (!get_registers(tid, &regs) || take_traced_call(*thread, regs) || on_trapped_call(*thread, regs)) return;
      return regs.orig_rax == SYS_rt_sigtimedwait ? on_sigtimedwait(*thread, regs)
                                                  : births_.on_seccomp_stop(*thread, regs);
    case PTRACE_EVENT_CLONE:
    case PTRACE_EVENT_FORK:
    case PTRACE_EVENT_VFORK: return births_.on_child_event(*thread, event == PTRACE_EVENT_VFORK);
    case 0:
      if (signal != (SIGTRAP | 0x80)) return on_signal_stop(*thread, signal);
      if (!thread->trace.birth || !Births::on_failed_call(*thread)) on_syscall_stop(*thread);
      return;
    default: return thread->resume();
  }
}

void Visit::on_exit(pid_t tid, int status, const rusage& used) {
  births_.on_unknown_exit(tid);
  const std::shared_ptr<GuestThread> thread = processes_.find_thread(HostTid{tid});
  if (thread) Births::on_parent_exit(*thread);
  if (thread && thread->guest->pid != tid) return processes_.remove(thread);
  const std::shared_ptr<Guest> guest = thread ? thread->guest : processes_.find_guest(HostTid{tid});
  if (!guest) return;
  guest->memory_use.on_exit(used);
  guest->on_exit(status, {to_ns(used.ru_utime), to_ns(used.ru_stime)});
  if (!processes_.empty()) sandbox_->reap_inside();
}

void Visit::watch_copies_of(const std::shared_ptr<Guest>& guest) {
  watch_copies(guest, [this](Guest& watched) { return migrator_.check_copies(watched); });
}

void Visit::on_tick() {
  for (const auto& guest : processes_.guests()) {
    guest->timers.on_tick();
    guest->signals->scan();
    guest->home_watch.on_tick();
    watch_copies_of(guest);
  }
}

}  // namespace omig::host
