// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/guest.h"

#include <fmt/format.h>
#include <sys/wait.h>

#include "homed/host/process/home_room.h"
#include "homed/host/process/process_table.h"
#include "homed/host/process/recovery.h"

namespace omig::host {

Guest::Guest(VisitContext& visit, HostTid here, const image::Header& as_it_came, std::string name, std::string job,
             std::shared_ptr<News> news)
    : context(visit),
      home_pid{as_it_came.pid},
      pid(here.value),
      header(as_it_came),
      command(std::move(name)),
      files(visit.facts.store),
      cache({visit.names, home_pid, visit.facts.token, visit.facts.store, visit.facts.node, visit.facts.first_seq(),
             std::move(news), visit.facts.quota_free_devices, visit.facts.home_uid},
            transport()),
      account(header),
      has_advised_mappings(header.advised != 0),
      lead_(pid) {
  set_job(std::move(job));
}

StartWorker Guest::worker_starter() {
  return [this](const std::function<void()>& work) {
    return context.executor.try_on_worker([self = shared_from_this(), work] { work(); });
  };
}

Outbox::Transport Guest::transport() {
  return {[this](u64 number, std::span<const u8> batch) { return signal_port->link().send_posts(number, batch); },
          [this](const std::function<void()>& work) {
            context.executor.on_worker([self = shared_from_this(), work] { work(); });
          }};
}

Guest::Threads Guest::threads() const {
  const std::lock_guard lock(mutex_);
  Threads all;
  all.reserve(threads_.size());
  for (const auto& [tid, thread] : threads_) all.push_back(thread);
  return all;
}

size_t Guest::thread_count() const {
  const std::lock_guard lock(mutex_);
  return threads_.size();
}

std::shared_ptr<GuestThread> Guest::thread(HomeTid home_tid) const {
  const std::lock_guard lock(mutex_);
  const auto found =
      std::ranges::find_if(threads_, [&](const auto& each) { return each.second->home_tid == home_tid; });
  return found == threads_.end() ? nullptr : found->second;
}

void Guest::add_thread(const std::shared_ptr<GuestThread>& thread) {
  const std::lock_guard lock(mutex_);
  if (threads_.empty()) lead_ = thread->tid;
  threads_[thread->tid] = thread;
  std::erase_if(ended_, [&](const auto& each) { return each->shared_deputy == thread->shared_deputy; });
}

// Its link stays. If it were closed before the deputy has heard of a common end, the deputy would take us for dead.
void Guest::remove_thread(const std::shared_ptr<GuestThread>& thread) {
  const std::lock_guard lock(mutex_);
  std::erase_if(ended_, [](const auto& each) {
    if (!each->deputy.link().is_over()) return false;
    // A move may still send on it and get a reset. The end of the signal link would no longer end that wait.
    each->deputy.link().expect_nobody();
    return true;
  });
  ended_.push_back(thread);
  threads_.erase(thread->tid);
  if (lead_ == thread->tid && !threads_.empty()) lead_ = threads_.begin()->first;
  idle_deputies.note_collected(thread->home_tid);
}

std::string Guest::job() const {
  const std::lock_guard lock(mutex_);
  return job_;
}

void Guest::set_job(std::string job) {
  const std::lock_guard lock(mutex_);
  job_ = std::move(job);
}

bool Guest::can_post() const { return !cache.names.is_excluded() && deputy.can(wire::kAbleToPost); }

void Guest::settle_files(Deputy& home) {
  cache.descriptors.confirm(home);
  cache.outbox.report_errors(home_pid);
  cache.drain();
}

void Guest::set_leaving(bool leaving) {
  const std::lock_guard lock(mutex_);
  leaving_ = leaving;
}

void Guest::note_deputy_knows(const std::shared_ptr<GuestThread>& told_on) {
  const std::lock_guard lock(mutex_);
  deputy_knows_ = true;
  if (!told_on || exited_) return;
  told_on_ = told_on;
  ending_ = true;
}

void Guest::kill() {
  const std::lock_guard lock(mutex_);
  ending_ = deputy_knows_ = true;
  if (!exited_) ::kill(pid, SIGKILL);  // Otherwise its number may be another's.
}

void Guest::on_reply(const wire::Reply& reply) {
  calls.count_home();
  take_reply(reply);
}

void Guest::take_reply(const wire::Reply& reply) {
  if (deputy.can(wire::kAbleToPost)) cache.descriptors.note_limit(reply.open_limit);
  if ((reply.flags & wire::kReplyPastImage) != 0 && !protection.past_image.exchange(true) && protection.is_exact)
    fmt::print(stderr, "omig-host: {} is unprotected until its next checkpoint\n", home_pid.value);
  signal_port->await_queued(reply.signals);
}

void Guest::on_deputy_lost() {
  {
    const std::lock_guard lock(mutex_);
    if (ending_ || leaving_) return;
    ending_ = deputy_knows_ = true;
    ::kill(pid, SIGKILL);
  }
  end_links();  // If only one link was out of step, the deputy lives and must not wait for a guest that is gone.
}

// Home's kernel writes the core, shared mappings must reach their files, and written pages their lender. A SIGSYS that
// ends a guest here is thus the filter's, and the deputy says so.
bool Guest::must_die_at_home(int signal) const {
  const bool dumps = (wire::kDumpingSignals >> (signal - 1) & 1) != 0 && account.get().wants_core();
  return dumps || signal == SIGSYS || !files.named_segments().empty() || borrowed.is_dirty() || has_held_calls(*this);
}

void Guest::end_by(int signal) {
  const std::lock_guard lock(mutex_);
  if (ending_ || leaving_ || fatal_signal_ != 0) return;
  fatal_signal_ = signal;
  ::kill(pid, SIGKILL);
}

void Guest::end_links() {
  signal_port->link().connection().end();
  page_link.end();
  const std::lock_guard lock(mutex_);
  for (const auto& [tid, thread] : threads_) thread->deputy.link().end();
  for (const auto& thread : ended_) thread->deputy.link().end();
}

void Guest::on_exit(int status, const image::CpuTime& used) {
  idle_deputies.close(true);
  remote.shared_views = nullptr;
  std::unique_lock lock(mutex_);
  const bool to_report = WIFSIGNALED(status) && !ending_;
  const bool unexplained = !to_report && !deputy_knows_;
  const int signal = WTERMSIG(status) == SIGKILL && fatal_signal_ != 0 ? fatal_signal_ : WTERMSIG(status);
  ending_ = true;
  lock.unlock();
  if (unexplained)
    fmt::print(stderr, "omig-host: {} ended here without its home being notified (status {:x})\n", home_pid.value,
               status);
  if (to_report) report_death(signal, used);
  if (const auto parent = vfork_parent.lock()) parent->vforks.extract(vforked_at);
  context.processes.remove(shared_from_this());
  lock.lock();
  exited_ = true;
  lock.unlock();
  release_threads();
}

// A program's own SIGKILL comes at home, except for that of its limit of CPU time. One that comes here is the node's,
// which wants its memory back. That is a lost visit: the deputy says so, or goes on from its image.
void Guest::report_death(int signal, const image::CpuTime& used) {
  cache.descriptors.collect_writes();
  const std::array bodies{job_meter.take_report(used), account.settle(*this, used)};
  const bool is_by_node = signal == SIGKILL && !is_near_cpu_limit(account.get(), cpu.shown(used));
  const bool must_recover = signal != SIGKILL && has_held_calls(*this);
  const auto report = [=, this, self = shared_from_this()] {
    cache.outbox.report_errors(home_pid);
    if (is_of_vfork) cache.drain_for_parent();
    if (const u64 batch = cache.flush(true); signal == SIGKILL) cache.outbox.await(batch);
    for (const std::vector<u8>& body : bodies)
      if (!body.empty()) signal_port->link().tell(wire::Type::account, body);
    if (is_by_node) {
      fmt::print(stderr, "omig-host: {} was killed here, perhaps for lack of memory (see dmesg)\n", home_pid.value);
      end_links();
    } else if (must_recover) {
      end_links();  // It could not go home to die, so it gets there from its checkpoint.
    } else {
      if (signal == SIGSYS) fmt::print(stderr, "omig-host: {} was killed for a 32-bit system call\n", home_pid.value);
      signal_port->link().tell(wire::Type::die, bytes_of(static_cast<u64>(signal)));
    }
  };
  // Its deputy may be stopped, or its file system frozen, and its relatives here need the tracer meanwhile.
  const bool may_wait = is_of_vfork || context.processes.guests().size() == 1;
  if (may_wait || !context.executor.try_on_worker(report)) report();
}

// Before it goes home a deputy closes this link: what its threads say afterwards is heard, but they do not come back.
void Guest::on_signal_link_closed() {
  cache.outbox.close();
  on_deputy_lost();
  page_link.expect_nobody();
  std::unique_lock lock(mutex_);
  for (const auto& [tid, thread] : threads_) thread->deputy.link().expect_nobody();
  for (const auto& thread : ended_) thread->deputy.link().expect_nobody();
  signal_link_closed_ = true;
  lock.unlock();
  release_threads();
}

void Guest::stop_waiting_for_ended_deputy() {
  const std::lock_guard lock(mutex_);
  if (told_on_ && told_on_->deputy.link().is_over()) signal_port->link().connection().end();
}

// Threads own their guest, so this breaks a cycle. Their links stay open until the deputy has closed its signal link:
// it must not take their end for the death of this node before it has read its last order.
void Guest::release_threads() {
  std::map<pid_t, std::shared_ptr<GuestThread>> threads;
  Threads ended;
  std::shared_ptr<GuestThread> told_on;
  const std::lock_guard lock(mutex_);
  if (!exited_ || !signal_link_closed_) return;
  threads.swap(threads_);
  ended.swap(ended_);
  told_on.swap(told_on_);
}

}  // namespace omig::host
