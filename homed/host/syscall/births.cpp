// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/births.h"

#include <fmt/format.h>
#include <sched.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include "homed/host/fault.h"
#include "homed/host/net/descriptor_room.h"
#include "homed/host/process/deputy_batch.h"
#include "homed/host/process/home_pages.h"
#include "homed/host/process/home_room.h"
#include "homed/host/process/process_table.h"
#include "homed/host/sandbox/listener.h"
#include "homed/host/signal/signal_relay.h"
#include "homed/host/syscall/grants.h"
#include "homed/host/syscall/shared_calls.h"
#include "lib/cluster/job.h"

namespace omig::host {
namespace {

using Stage = CloneProgress::Stage;

// The call has arguments of ours, and the program must find its own.
void restore_arguments(user_regs_struct* regs, const std::array<u64, 6>& args) {
  for (u32 i = 0; i < args.size(); ++i) argument_of(*regs, i) = args.at(i);
}

// In a seccomp stop: the call is skipped and returns this error.
void fail_call(GuestThread& thread, long error) {
  user_regs_struct regs{};
  if (!get_registers(thread.tid, &regs)) return;
  regs.orig_rax = ~0ULL;
  regs.rax = static_cast<u64>(error);
  set_registers(thread.tid, regs);
  thread.renew_freeze();
  thread.resume();
}

// In a seccomp stop: the call is skipped, and issued again when the thread goes on. Returns false if it is dead.
bool postpone_call(GuestThread& thread) {
  user_regs_struct regs{};
  if (!get_registers(thread.tid, &regs)) return false;
  rewind_call(&regs);
  return set_registers(thread.tid, regs);
}

// Home has made the child already. It ends without a word, and nobody waits for it to come back.
void abandon(Birth& birth, u64 first_seq) {
  const u64 status = 0;
  if (birth.idle) {
    birth.idle->link->tell(wire::Type::exit_thread, bytes_of(status));
  } else {
    birth.link->link.expect_nobody();
    send_frame(birth.link->link, birth.is_thread ? wire::Type::exit_thread : wire::Type::exit_group, first_seq + 1,
               &status, sizeof status);
  }
  // Its signal relay may see its own link end first, and would report a lost visit.
  if (const u64 signal = SIGKILL; birth.ear) send_frame(birth.ear->link, wire::Type::die, 0, &signal, sizeof signal);
  birth.progress->set(Stage::over);
}

// What was arranged must not be left to the thread's next call, which nobody has looked at.
void drop_birth(GuestThread& thread, user_regs_struct* regs) {
  const std::unique_ptr<Birth> birth = std::move(thread.trace.birth);
  set_mask(thread.tid, birth->sigmask);
  if (!birth->is_thread) restore_arguments(regs, birth->original_args);
  set_registers(thread.tid, *regs);
  abandon(*birth, thread.guest->context.facts.first_seq());
  // The program has no such child, and would take it for one of its own that has ended.
  if (!birth->is_thread) thread.deputy.post(SYS_wait4, {birth->home_tid.value, 0, __WALL, 0});
}

}  // namespace

// Arranges one child, on a worker, while its parent waits in the seccomp stop.
class Births::Job {
 public:
  Job(Births& births, std::shared_ptr<GuestThread> parent, const user_regs_struct& regs)
      : births_(births), parent_(std::move(parent)), guest_(*parent_->guest), nr_(regs.orig_rax) {
    birth_->original_args = arguments_of(regs);
    flags_ = nr_ == SYS_clone ? regs.rdi : nr_ == SYS_vfork ? CLONE_VFORK | CLONE_VM | SIGCHLD : SIGCHLD;
    birth_->is_thread = has(CLONE_THREAD);
    if (!is_thread()) ++births_.forks_;
  }
  Job(const Job&) = delete;
  Job& operator=(const Job&) = delete;
  ~Job() {
    if (!is_thread()) --births_.forks_;
  }

  void run() {
    // The kernel would say so as well, but only after home has made a thread for it.
    if (is_thread() && !(has(CLONE_SIGHAND) && has(CLONE_VM))) return refuse(-EINVAL);
    // Otherwise a chain of short lives would stay for ever: each is over before homed has it sent home.
    if (!is_thread() && SteadyClock::now() < births_.refused_until_.load()) return wait_or_go_home();
    if (const char* const reason = why_only_at_home()) return go_home(reason);
    if (would_queue_here()) return go_home("it forks more children than that node has CPUs for");
    if (constexpr u64 kDescriptorsOfChild = 3; !has_descriptors_for(kDescriptorsOfChild))
      return go_home("its host has too few descriptors for a child (homed's ulimit -Hn)");
    if (is_thread() && take_idle_deputy()) return create_here();
    if (!is_thread()) parent_->may_leave_deputy_idle = false;  // Its children belong to this very thread.
    // They count against home's limit of processes.
    if (!is_thread() || !may_have_spare_deputies(guest_) || !guest_.idle_deputies.has(parent_->lineage))
      guest_.idle_deputies.end_all();
    if (!await_homed()) return go_home("homed does not run on the node that it visits");
    const MappingGate::Hold no_mappings = is_thread() ? nullptr : guest_.files.gate().close();
    if (!is_thread() && !no_mappings) return go_home("it forks while another thread waits for a mapping");
    if (!is_thread() && guest_.held_files.may_have_unmapped()) guest_.held_files.release(parent_->deputy);
    if (!is_thread()) drop_kept_pages(guest_, parent_->deputy);
    if (!is_thread()) birth_->pins = guest_.files.pins();
    const auto growing = is_thread() ? std::unique_lock<std::mutex>() : share_remote_mappings(guest_, &*birth_);
    if (would_share_segment()) return go_home(kSharesMemory);  // Another thread may just have mapped it.
    if (!is_thread()) abandon_delegation_area(*parent_);
    std::optional<DeferredResults::Scope> others_wait;  // `growing` keeps other forks out.
    if (!is_thread()) others_wait.emplace(guest_.behind_fork);
    if (!make_at_home() || !await_links()) return;
    if (!is_thread()) fault_point("child-linked");
    create_here();
  }

 private:
  static constexpr const char* kSharesMemory = "a child would share its memory";

  bool has(u64 flags) const { return (flags_ & flags) != 0; }
  bool is_thread() const { return has(CLONE_THREAD); }
  Tracer& tracer() const { return births_.context_.tracer; }

  // The thread can take no signal meanwhile, so it rather goes home for one. Shells block theirs around a fork.
  bool await_homed() const {
    constexpr milliseconds kHomedRestart{30'000}, kLookEvery{50};
    for (const auto end = SteadyClock::now() + kHomedRestart; !births_.await_port_(kLookEvery);) {
      const std::optional<SignalMasks> masks = parent_->masks();
      if (!masks || ((masks->pending | masks->shared_pending) & ~kIgnoredByDefault) != 0 || SteadyClock::now() >= end)
        return false;
    }
    return true;
  }

  // A child of vfork uses the memory only while its parent stands still, but may be given a descriptor of it.
  bool would_share_segment() const {
    return !is_thread() && !guest_.files.segments().empty() &&
           (!has(CLONE_VFORK) || !guest_.files.segment_fds().empty());
  }

  const char* why_only_at_home() const {
    constexpr u64 kNeverAway = CLONE_NEWNS | CLONE_NEWCGROUP | CLONE_NEWUTS | CLONE_NEWIPC | CLONE_NEWUSER |
                               CLONE_NEWPID | CLONE_NEWNET | CLONE_PTRACE;
    if (guest_.protection.is_exact) return is_thread() ? "it is protected, and starts a thread" : "it is protected, and forks";
    if (would_share_segment()) return kSharesMemory;
    if (!is_thread() && guest_.borrowed.is_on()) return "a child would share memory that is lent to guests";
    // It is probably starting a pool, whose workers are better placed from home.
    if (!is_thread() && !guest_.remote.filter().is_full() && !guest_.remote.is_empty())
      return "a child would share its semaphores";
    // Not every kernel has pidfds of threads, and clone refuses to write two things to the same place.
    const bool odd_pidfd = has(CLONE_PIDFD) && (is_thread() || has(CLONE_PARENT_SETTID));
    const bool odd_sharing =
        is_thread() ? !has(CLONE_FILES) || !has(CLONE_FS)
                    : has(CLONE_FILES | CLONE_FS | CLONE_SIGHAND) || (has(CLONE_VM) && !has(CLONE_VFORK));
    if (has(kNeverAway) || odd_pidfd || odd_sharing) return "it needs clone with namespaces or shared tables";
    // A child of vfork has its limits back as soon as it executes a program.
    if (!is_thread() && !has(CLONE_VFORK) && cpu_limit_is_a_rest(guest_.pid, guest_.account.get()))
      return "a child would inherit what is left of its limit of CPU time";
    return nullptr;
  }

  // A child of vfork goes home anyway.
  bool would_queue_here() const {
    constexpr u64 kMostBytes = 256 << 20;
    const u32 most = most_children_;
    return most != 0 && !has(CLONE_THREAD | CLONE_VFORK) && births_.context_.processes.guests().size() > most &&
           !cluster::job_from(guest_.job()).locked && rss_bytes(guest_.lead()) < kMostBytes &&
           check_room_at_home(guest_, parent_->deputy);
  }

  void refuse(long error) {
    fmt::print(stderr, "omig-host: {}: no child by call {} here: {}\n", guest_.home_pid.value, nr_,
               std::strerror(static_cast<int>(-error)));
    tracer().run([&] { fail_call(*parent_, error); });
  }

  // The thread does not run here again: the freeze finds it stopped.
  void go_home(const char* reason) {
    tracer().run([&] { parent_->trace.frozen = postpone_call(*parent_); });
    births_.context_.recaller.recall_for_call(parent_->guest, reason, {});
  }

  void wait_or_go_home() {
    constexpr milliseconds kAskAgain{250};
    if (check_room_at_home(guest_, parent_->deputy)) return go_home("this node takes no more guests now");
    std::this_thread::sleep_for(kAskAgain);
    restart_call();
  }

  void restart_call() {
    tracer().run([&] {
      if (!postpone_call(*parent_)) return;
      parent_->renew_freeze();
      parent_->resume();
    });
  }

  // A signal to the process group must either come before the fork or reach the child. A timer that is faster than a
  // round trip would never let the fork happen, so it is turned back only a few times.
  std::optional<wire::Reply> request_fork() {
    constexpr u32 kMostRestarts = 3;
    const bool yields = parent_->restarted_forks < kMostRestarts;
    if (const auto masks = yields ? parent_->masks() : std::nullopt; masks && masks->unblocked_pending() != 0)
      return wire::Reply{.ret = -EINTR, .flags = wire::kReplyNotRun};
    const wire::Fork fork{(flags_ & (CSIGNAL | CLONE_PARENT)) | wire::kForkTellsExcluded |
                          (yields ? wire::kForkYieldsToSignals : 0)};
    return parent_->deputy.request(wire::Type::fork, bytes_of(fork));
  }

  // The new thread has a link of its own, on which it could overtake what its parent has posted.
  bool take_idle_deputy() {
    constexpr size_t kEnoughForLoop = 16;  // A loop that starts and joins threads uses their deputies by turns.
    birth_->idle = guest_.idle_deputies.take(parent_->lineage, may_have_spare_deputies(guest_) ? kEnoughForLoop : 1);
    if (!birth_->idle) return false;
    if (!birth_->idle->has_answered()) guest_.calls.count_waits("clone", {1});
    if (!birth_->idle->await_id()) {
      end_deputies({&*birth_->idle, 1});
      birth_->idle.reset();
      guest_.idle_deputies.end_all();
      return false;
    }
    birth_->home_tid = birth_->idle->tid;
    if (birth_->idle->is_spare()) {
      parent_->burst.note_thread(SteadyClock::now());
      guest_.idle_deputies.keep_spares_until(birth_->idle->lineage, parent_->burst.ends_at());
    }
    parent_->deputy.await_posted();
    return true;
  }

  std::optional<wire::Reply> fork_at_home() {
    DescriptorTable& descriptors = guest_.cache.descriptors;
    const u64 joins = guest_.cache.joins;
    descriptors.share_all();
    birth_->table_version = descriptors.version();
    descriptors.confirm(parent_->deputy);
    const std::optional<wire::Reply> reply = request_fork();
    // Another thread may have opened a file meanwhile, which the child then has too, or have had the file server look
    // for other users of its files too early.
    if (birth_->table_version == 0 || descriptors.version() != birth_->table_version || guest_.cache.joins != joins)
      descriptors.share_all();
    return reply;
  }

  bool make_at_home() {
    parent_->call.begin();
    const std::optional<wire::Reply> reply = is_thread() ? batch_.emplace(*parent_).request() : fork_at_home();
    parent_->call.end();
    if (reply && (reply->flags & wire::kReplyNotRun) != 0) {
      guest_.behind_fork.end();
      if (reply->signals != 0) guest_.calls.count_waits("fork", {1});
      guest_.signal_port->await_queued(reply->signals);
      ++parent_->restarted_forks;
      restart_call();
      return false;
    }
    parent_->restarted_forks = 0;
    guest_.calls.count_waits(is_thread() ? "clone" : "fork", {2});  // The child's link takes a round trip as well.
    // A script that runs one command after another belongs at home, unlike a parent whose children compute here.
    if (!is_thread() && births_.context_.processes.guests().size() == 1) ++guest_.calls.only_children;
    if (!reply)
      guest_.on_deputy_lost();
    else if (reply->ret == -EAGAIN || (is_thread() && reply->ret == -EMFILE))
      go_home("it needs more threads or processes than can be away or its home allows (ulimit -u and -n, pids.max)");
    else if (reply->ret < 0)
      refuse(reply->ret);
    if (!reply && !is_thread()) end_unclaimed_children();
    if (!reply || reply->ret < 0) return false;
    guest_.protection.note_effect();
    birth_->home_tid = HomeTid{static_cast<i32>(reply->ret)};
    return true;
  }

  // The parent has died at home, perhaps between its fork and the reply. That child would wait for
  // ever, and hold all of its parent's descriptors. Any other child's link is taken at once.
  void end_unclaimed_children() {
    constexpr milliseconds kForLinks{500}, kLook{100};
    Doorway& door = births_.door_;
    std::this_thread::sleep_for(kForLinks);
    const std::vector<i32> pids = door.unclaimed_processes();
    if (!pids.empty()) std::this_thread::sleep_for(kForLinks);
    for (const i32 pid : pids) {
      Birth stray;
      stray.link = door.wait(wire::Role::thread, pid, pid, kLook);
      if (!stray.link) continue;
      stray.ear = door.wait(wire::Role::ear, pid, 0, kLook);
      abandon(stray, births_.context_.facts.first_seq());
    }
  }

  // This collects the child. It may have been already (SIGCHLD is ignored), or not be this thread's (CLONE_PARENT).
  long poll_child() { return parent_->deputy.call(SYS_wait4, {birth_->home_tid.value, 0, WNOHANG | __WALL, 0}); }

  bool has_ended_at_home() {
    const HomeTid child = birth_->home_tid;
    const long got = poll_child();
    return got == child.value || (got == -ECHILD && !parent_->deputy.process_exists(child));
  }

  // Its pid cannot be another's then.
  bool is_child_alive_at_home() { return !is_thread() && poll_child() == 0; }

  // A link comes at once, or when the network is back. A child that could not become a deputy, at a limit of processes,
  // has ended and is collected: natively there would have been none.
  std::optional<Arrival> await_link(wire::Role role, i32 tid) {
    constexpr milliseconds kUsualLimit{20'000};
    constexpr milliseconds kLook{1'000};
    constexpr milliseconds kOnceReachable{10'000};
    const i32 pid = is_thread() ? guest_.home_pid.value : birth_->home_tid.value;
    std::optional<Arrival> link;
    for (milliseconds waited{}; !link && waited < kUsualLimit; waited += kLook) {
      link = births_.door_.wait(role, pid, tid, kLook);
      // A process that is stopped at home makes no link. Either call waits for it, so that time does not count.
      if (!link && is_thread()) parent_->deputy.call(SYS_getppid, {});
      if (!link && (guest_.signals->link().is_closed() || (!is_thread() && has_ended_at_home()))) return std::nullopt;
    }
    const SealedLink& parents = parent_->deputy.link();
    const auto end = SteadyClock::now() + parents.longest_absence();
    for (bool reachable = false; !link && !reachable && SteadyClock::now() < end;) {
      reachable = births_.await_port_({}) && parents.machine_answers();
      link = births_.door_.wait(role, pid, tid, reachable ? kOnceReachable : 2 * kLook);
    }
    return link;
  }

  bool await_links() {
    birth_->link = await_link(wire::Role::thread, birth_->home_tid.value);
    if (birth_->link && !is_thread()) birth_->ear = await_link(wire::Role::ear, 0);
    const auto await_spare = [&](HomeTid tid) { return await_link(wire::Role::thread, tid.value); };
    const bool has_the_rest = is_thread() ? batch_->collect_spares(await_spare) : birth_->ear.has_value();
    if (birth_->link && has_the_rest) return true;
    if (birth_->link || is_child_alive_at_home()) take_back();
    go_home("a child could not be made at home (ulimit -u, pids.max: one that is away counts as two)");
    return false;
  }

  // The child cannot be created here, and must be gone from home before its parent goes on.
  void take_back() {
    constexpr int kLooks = 200;
    if (birth_->link || birth_->idle)
      abandon(*birth_, births_.context_.facts.first_seq());
    else
      parent_->deputy.call(SYS_kill, {birth_->home_tid.value, SIGKILL});
    for (int looks = 0; !is_thread() && looks < kLooks && !has_ended_at_home(); ++looks)
      std::this_thread::sleep_for(milliseconds(5));
  }

  // Does what CLONE_PIDFD does, at home. Returns 0 or -errno.
  long give_pidfd() {
    DescriptorTable::HomeCall call(guest_.cache.descriptors);
    call.changes_numbers();
    const auto fd = static_cast<i32>(parent_->deputy.call(SYS_pidfd_open, {birth_->home_tid.value, 0}));
    if (fd < 0) return fd;
    if (write_memory(parent_->tid, birth_->original_args[2], &fd, sizeof fd)) return 0;
    parent_->deputy.call(SYS_close, {fd});
    return -EFAULT;
  }

  void create_here() {
    std::unique_lock numbering(births_.numbering_);
    if (!births_.sandbox_.choose_next_pid(birth_->home_tid)) {
      take_back();
      return go_home("a child's number is in use on this node, or beyond its kernel.pid_max");
    }
    if (const long error = has(CLONE_PIDFD) ? give_pidfd() : 0; error != 0) {
      take_back();
      return refuse(error);
    }
    const std::shared_ptr<CloneProgress> progress = birth_->progress;
    const HomeTid number = birth_->home_tid;
    tracer().run([&] { let_call_run(); });
    // Others go on creating children while this parent is stopped, so each attempt needs its number chosen anew.
    while (goes_on_after(*progress, Stage::running)) {
      numbering.unlock();
      if (!is_thread()) guest_.behind_fork.end();  // The other threads have to stop too.
      if (!goes_on_after(*progress, Stage::interrupted)) return;
      numbering.lock();
      births_.sandbox_.choose_next_pid(number);
      run_on_tracer(*parent_, [&] {
        progress->set(Stage::running);
        parent_->resume_to_syscall_stop();
      });
    }
  }

  // Waits for the end of this stage. Returns false if the birth is over.
  bool goes_on_after(CloneProgress& progress, Stage stage) const {
    constexpr milliseconds kLook{1'000};
    while (!progress.await_end_of(stage, kLook))
      if (!births_.sandbox_.is_alive()) return false;
    return !progress.is_over();
  }

  // Children here belong to init and make no SIGCHLD, for home's kernel tells of their ends (kernel.md 3). So fork and
  // vfork become clone. Signals are held off, because clone refuses to start under a pending one.
  void let_call_run() {
    user_regs_struct regs{};
    if (!get_registers(parent_->tid, &regs)) return abandon(*birth_, births_.context_.facts.first_seq());
    regs.rdi = flags_ & ~u64{CLONE_UNTRACED | CLONE_PIDFD};  // Nobody here runs without its tracer.
    if (!is_thread()) regs.rdi = (regs.rdi & ~u64{CSIGNAL}) | CLONE_PARENT;
    if (nr_ != SYS_clone) {
      regs.orig_rax = SYS_clone;
      regs.rsi = regs.rdx = regs.r10 = regs.r8 = 0;
    }
    get_mask(parent_->tid, &birth_->sigmask);
    set_mask(parent_->tid, ~0ULL);
    birth_->flags = regs.rdi;
    birth_->original_nr = nr_;
    parent_->trace.birth = std::move(birth_);
    set_registers(parent_->tid, regs);
    parent_->resume_to_syscall_stop();  // A birth shows itself by its event; a call that ends without one made nobody.
  }

  Births& births_;
  const std::shared_ptr<GuestThread> parent_;
  Guest& guest_;
  const u64 nr_;
  u64 flags_ = 0;
  std::optional<DeputyBatch> batch_;
  std::unique_ptr<Birth> birth_ = std::make_unique<Birth>();
};

void Births::on_seccomp_stop(GuestThread& thread, user_regs_struct regs) {
  if (const auto& birth = thread.trace.birth) {
    if (regs.orig_rax == SYS_clone && regs.rdi == birth->flags) return birth->progress->set(Stage::reissued);
    drop_birth(thread, &regs);  // The code was changed under its feet.
  }
  const auto job = [this, parent = thread.shared_from_this(), regs] { Job(*this, parent, regs).run(); };
  // At a limit of processes the program hears what it would hear from its own call.
  if (!context_.executor.try_on_worker(job)) fail_call(thread, -EAGAIN);
}

// With a freeze or a stop just before it, clone refuses to start and asks to be restarted.
bool Births::on_failed_call(GuestThread& thread) {
  user_regs_struct regs{};
  if (!get_registers(thread.tid, &regs)) return false;
  const long result = static_cast<long>(regs.rax);
  if (result == kRestartNoIntr) {
    rewind_call(&regs);
    set_registers(thread.tid, regs);
    thread.trace.birth->progress->set(Stage::interrupted);
    thread.resume();
    return true;
  }
  fmt::print(stderr, "omig-host: {}: the kernel refuses a child here: {}\n", thread.guest->home_pid.value,
             std::strerror(static_cast<int>(-result)));
  // Home has made the child, so only this node lacks the room for it.
  const bool goes_home = result == -EAGAIN || result == -ENOMEM;
  if (goes_home) {
    regs.orig_rax = thread.trace.birth->original_nr;
    restore_arguments(&regs, thread.trace.birth->original_args);
    rewind_call(&regs);
  }
  drop_birth(thread, &regs);
  if (goes_home) execute_at_home(thread, "this node has no room for another thread or process");
  return goes_home;
}

void Births::on_parent_exit(GuestThread& thread) {
  if (const auto birth = std::move(thread.trace.birth)) abandon(*birth, thread.guest->context.facts.first_seq());
}

void Births::on_unknown_stop(pid_t tid) {
  constexpr size_t kMost = 1024;
  if (early_stops_.size() < kMost) early_stops_.insert(tid);
}

void Births::on_child_event(GuestThread& parent, bool by_vfork) {
  unsigned long child = 0;
  if (ptrace(PTRACE_GETEVENTMSG, parent.tid, 0, &child) != 0) return;  // It was killed.
  if (parent.trace.birth) {
    bind_child(parent, static_cast<pid_t>(child), by_vfork);
  } else {
    fmt::print(stderr, "omig-host: {} made an unexpected child, which is killed\n", parent.guest->home_pid.value);
    kill(static_cast<pid_t>(child), SIGKILL);
  }
  parent.renew_freeze();  // It finishes the call first, and the stop after that is the freeze.
  parent.resume();
}

std::shared_ptr<Guest> Births::make_guest(Guest& parent, pid_t child, Birth& birth) {
  image::Header header = parent.header;
  header.pid = birth.home_tid.value;
  header.account = account_of_child(parent.account.get(), parent.home_pid.value);
  header.stack_limit_bytes = parent.account.stack_limit_bytes();
  header.barriers = parent.barriers;
  header.advised = parent.has_advised_mappings ? 1 : 0;
  auto guest =
      std::make_shared<Guest>(context_, HostTid{child}, header, parent.command, parent.job(),
                              (birth.flags & CLONE_VFORK) != 0 ? parent.cache.shared_news : std::make_shared<News>());
  if ((birth.flags & CLONE_VFORK) == 0) guest->cache.news().inherit(parent.cache.news());
  guest->cache.names.inherit(parent.cache.names);
  guest->cache.descriptors.inherit(birth.table_version, parent.cache.descriptors);
  attach_signal_link(*guest, std::move(*birth.ear), birth.link->thread.able, parent.signals->link().signalfds());
  guest->files.inherit(parent.files, std::move(birth.pins));
  guest->home_memory.dirty = parent.home_memory.dirty;
  if (parent.home_memory.pages != HomeMemory::Pages::none) guest->home_memory.pages = HomeMemory::Pages::kept;
  for (image::Vma vma : parent.home_memory.vmas) {
    vma.flags &= ~(image::kExtensible | image::kExtensibleUnreserved);
    if ((vma.flags & image::kDontFork) == 0) guest->home_memory.vmas.push_back(vma);
  }
  guest->held_files.inherit(parent.held_files);
  guest->remote.inherit(parent.remote);
  guest->remote.shared_views = std::move(birth.shared_views);
  guest->shared_copies.inherit(parent.shared_copies);
  return guest;
}

void Births::bind_child(GuestThread& parent, pid_t child, bool by_vfork) {
  const std::unique_ptr<Birth> birth = std::move(parent.trace.birth);
  if (early_stops_.erase(child) == 0) waitpid(child, nullptr, __WALL);
  for (const pid_t tid : {child, parent.tid}) {
    set_mask(tid, birth->sigmask);
    user_regs_struct regs{};
    if (birth->is_thread || !get_registers(tid, &regs)) continue;
    restore_arguments(&regs, birth->original_args);
    set_registers(tid, regs);
  }
  const std::shared_ptr<Guest> guest = birth->is_thread ? parent.guest : make_guest(*parent.guest, child, *birth);
  const auto thread =
      birth->idle ? std::make_shared<GuestThread>(guest, HostTid{child}, *birth->idle)
                  : std::make_shared<GuestThread>(guest, HostTid{child}, birth->home_tid, std::move(*birth->link));
  if (!birth->idle) thread->deputy.link().persist();
  thread->lineage = thread->first_lineage = parent.lineage.load();
  parent.take_over();
  if (birth->is_thread) thread->answers = parent.answers;
  // The parent's other threads have gone on since the fork at home.
  const bool may_lag = !birth->is_thread && parent.guest->thread_count() > 1 && guest->cache.is_on();
  thread->follows = parent.follows;
  if (may_lag) thread->follows = {parent.guest, parent.guest->cache.flush(false)};
  if (may_lag) guest->cache.names.note_new_cwd({});
  if (by_vfork && !birth->is_thread) parent.follows = {guest, std::nullopt};
  parent.hand_over();
  thread->may_leave_deputy_idle = birth->is_thread;
  context_.processes.add(thread);
  guest->account.note_threads(guest->pid, guest->thread_count());
  // It has no number if its process has just been killed.
  if (const pid_t number = inner_pid(child); number > 0 && number != birth->home_tid.value) {
    fmt::print(stderr, "omig-host: a child of {} got the wrong pid and is killed\n", parent.guest->home_pid.value);
    kill(child, SIGKILL);
  }
  if (!birth->is_thread) {
    if (by_vfork) {
      guest->is_of_vfork = true;
      guest->vfork_parent = parent.guest;
      guest->vforked_at = SteadyClock::now();
      parent.guest->vforks.insert(guest->vforked_at);
    }
    guest->signals->start();
    if (parent.guest->signals->link().may_leave_any()) guest->signals->link().announce_signalfds();
    guest->signals->request_scan();
  }
  birth->progress->set(Stage::over);
  if (guest->freezing)
    thread->trace.frozen = true;
  else
    thread->resume();
}

void attach_signal_link(Guest& guest, Arrival ear, u32 abilities, u64 signalfds) {
  guest.deputy.ear_tid = ear.hello.tid;
  guest.deputy.first_fd = ear.hello.guard_first;
  guest.deputy.last_fd = ear.hello.guard_last;
  guest.deputy.abilities = abilities;
  ear.link.persist();
  guest.signals = std::make_shared<SignalRelay>(guest, std::move(ear.link), signalfds);
  guest.signal_port = guest.signals.get();
}

}  // namespace omig::host
