// SPDX-License-Identifier: Apache-2.0
// fork, vfork and clone: the child or thread is made at home first, and the number that it has there is the one that it
// gets here. So the caller is stopped just before its call, a job arranges all that, and the kernel's own call makes
// the child, which is given to its guest when the tracer hears of it.
#include <errno.h>
#include <fmt/format.h>
#include <linux/sched.h>
#include <sched.h>
#include <signal.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <utility>

#include "homed/host/ptrace/proc.h"
#include "homed/host/visit.h"
#include "lib/base/patience.h"

namespace omig::host {
namespace {

constexpr milliseconds kBirthTimeout{20'000}, kOnceThere{10'000}, kNextLook{2'000};
constexpr milliseconds kBornTimeout{5'000};
constexpr milliseconds kAskAgain{250};  // by a parent whose child has room neither here nor at home

// In a seccomp stop: the call is skipped, and issued again when the thread goes on. False: it is dead.
bool put_off_call(GuestThread& t) {
  user_regs_struct regs{};
  t.in_trace_stop = false;
  if (!get_registers(t.tid, &regs)) return false;
  regs.rax = std::exchange(regs.orig_rax, ~0ull);
  regs.rip -= 2;
  return set_registers(t.tid, regs);
}

// A birth's call has arguments of ours; the program must find its own.
void give_back_arguments(user_regs_struct* regs, const std::array<u64, 6>& args) {
  regs->rdi = args[0];
  regs->rsi = args[1];
  regs->rdx = args[2];
  regs->r10 = args[3];
  regs->r8 = args[4];
}

}  // namespace

// Home has a child already; it ends without a word.
void Visit::give_up(GuestThread::Birth& birth) {
  const u64 status = 0;
  birth.link->link.expect_nobody();  // nobody waits here until it comes back
  send_frame(birth.link->link, birth.thread ? wire::Type::exit_thread : wire::Type::exit_group, first_seq() + 1,
             &status, sizeof status);
  birth.born->set_value(false);
}

// Before the kernel forks or clones: a job arranges the child at home and its number here, and then lets the thread go
// on.
void Visit::on_seccomp_stop(GuestThread& t) {
  user_regs_struct call{};
  if (get_registers(t.tid, &call) && call.orig_rax == SYS_rt_sigtimedwait) {
    // It takes signals without any stop; what it reports must be decoded before the program sees it (SIGNALS.md fact
    // 4).
    t.siginfo_at = call.rsi;
    u64 awaited = 0;
    read_memory(t.tid, call.rdi, &awaited, sizeof awaited);
    {
      const std::lock_guard lock(mutex_);
      t.awaited = awaited;
    }
    t.stopped = false;
    if (t.guest->freezing) ptrace(PTRACE_INTERRUPT, t.tid, 0, 0);  // this stop has used up the freeze's
    ptrace(PTRACE_SYSCALL, t.tid, 0, 0);
    return;
  }
  user_regs_struct regs{};
  if (!get_registers(t.tid, &regs)) return;
  if (t.birth && regs.orig_rax == SYS_clone && regs.rdi == t.birth->flags) {  // once more, everything is arranged
    resume_birth(t);
    return;
  }
  if (t.birth) drop_birth(t, &regs);  // the code was changed under its feet
  t.in_trace_stop = true;
  const std::array<u64, 6> args{regs.rdi, regs.rsi, regs.rdx, regs.r10, regs.r8, regs.r9};
  auto self = find_thread(t.tid);
  if (try_thread([this, self, nr = regs.orig_rax, args] { birth_job(self, nr, args); })) return;
  t.in_trace_stop = false;
  regs.orig_rax = ~0ull;  // the limit of processes is reached: the program hears it as from its own call
  regs.rax = static_cast<u64>(-EAGAIN);
  set_registers(t.tid, regs);
  resume(t);
}

// A birth shows itself by its event; a call that ends without one has made nobody.
void Visit::resume_birth(GuestThread& t) {
  t.stopped = false;
  t.frozen = false;
  ptrace(PTRACE_SYSCALL, t.tid, 0, 0);
}

// fork or clone has ended without a child. True: it is issued again, for a freeze came just before it: it refuses to
// start then (-ERESTARTNOINTR). Otherwise what was arranged must not be left to the next call: that may be another one,
// which nobody has looked at. Home has a child already; it ends without a word.
bool Visit::end_birth(GuestThread& t) {
  user_regs_struct regs{};
  if (!get_registers(t.tid, &regs)) return false;
  if (static_cast<long>(regs.rax) == -513) {
    regs.rax = regs.orig_rax;
    regs.rip -= 2;
    regs.orig_rax = ~0ull;
    set_registers(t.tid, regs);
    resume(t);
    return true;
  }
  fmt::print(stderr, "omig-host: {}: the kernel refuses a child here: {}\n", t.guest->home_pid,
             strerror(static_cast<int>(-static_cast<long>(regs.rax))));
  drop_birth(t, &regs);
  return false;
}

void Visit::drop_birth(GuestThread& t, user_regs_struct* regs) {
  const std::unique_ptr<GuestThread::Birth> birth = std::move(t.birth);
  set_mask(t.tid, birth->sigmask);
  if (!birth->thread) give_back_arguments(regs, birth->original_args);
  set_registers(t.tid, *regs);
  give_up(*birth);
}

// And is collected; or it was already (SIGCHLD is ignored), or is not this thread's to collect (CLONE_PARENT).
bool Visit::has_ended_at_home(GuestThread& parent, i32 child) {
  const u64 pid = static_cast<u64>(child);
  const long got = home_call(parent, SYS_wait4, {pid, 0, WNOHANG | __WALL, 0});
  return got == child || (got == -ECHILD && home_call(parent, SYS_kill, {pid, 0}) == -ESRCH);
}

// Home has made it, but it cannot be born here: gone before its parent goes on.
void Visit::take_back(GuestThread& parent, GuestThread::Birth& birth) {
  constexpr int kLooks = 200;
  constexpr milliseconds kPause{5};
  give_up(birth);
  for (int looks = 0; !birth.thread && looks < kLooks && !has_ended_at_home(parent, birth.home_tid); ++looks)
    std::this_thread::sleep_for(kPause);
}

// As clone's CLONE_PIDFD does, for a child that home has made. 0 or -errno.
long Visit::give_pidfd(GuestThread& parent, i32 child, u64 to) {
  const i64 fd = home_call(parent, SYS_pidfd_open, {static_cast<u64>(child), 0});
  if (fd < 0) return fd;
  const i32 number = static_cast<i32>(fd);
  if (write_memory(parent.tid, to, &number, sizeof number)) return 0;
  home_call(parent, SYS_close, {static_cast<u64>(fd)});
  return -EFAULT;
}

// It comes at once; if the network is gone just now, when it is there again. A child that could not become a deputy, at
// a limit of processes, has ended, and its parent's deputy collects it: natively there would have been none.
std::optional<Arrival> Visit::await_newborn(GuestThread& parent, wire::Role role, i32 pid, i32 tid) {
  constexpr milliseconds kLook{1'000};
  const bool child = pid != parent.guest->home_pid;
  std::optional<Arrival> arrival;
  for (milliseconds waited{}; !arrival && waited < kBirthTimeout; waited += kLook) {
    arrival = door_.wait(role, pid, tid, kLook);
    if (!arrival && child && has_ended_at_home(parent, pid)) return arrival;
  }
  const auto end = SteadyClock::now() + parent.link.longest_absence();
  while (!arrival && SteadyClock::now() < end) {
    const bool there = parent.link.machine_answers();
    arrival = door_.wait(role, pid, tid, there ? kOnceThere : kNextLook);
    if (there) break;
  }
  return arrival;
}

bool Visit::is_closed() {
  const std::lock_guard lock(mutex_);
  return SteadyClock::now() < closed_until_;
}

// fork, vfork, clone: the child or thread is made at home first; its number there is the number it gets here. Runs on a
// thread of its own while the caller waits in its seccomp stop.
void Visit::birth_job(std::shared_ptr<GuestThread> t, u64 nr, std::array<u64, 6> args) {
  u64 flags = nr == SYS_clone ? args[0] : nr == SYS_vfork ? (CLONE_VFORK | CLONE_VM | SIGCHLD) : SIGCHLD;
  const bool thread = (flags & CLONE_THREAD) != 0;
  constexpr u64 kNeverAway = CLONE_NEWNS | CLONE_NEWCGROUP | CLONE_NEWUTS | CLONE_NEWIPC | CLONE_NEWUSER |
                             CLONE_NEWPID | CLONE_NEWNET | CLONE_PTRACE;
  // Threads have none everywhere; and what clone writes to the same place it refuses together.
  const bool wants_pidfd = (flags & CLONE_PIDFD) != 0;
  const bool pidfd_oddly = wants_pidfd && (thread || (flags & CLONE_PARENT_SETTID) != 0);
  const bool shares_oddly = !thread && ((flags & (CLONE_FILES | CLONE_FS | CLONE_SIGHAND)) != 0 ||
                                        ((flags & CLONE_VM) != 0 && (flags & CLONE_VFORK) == 0));
  // Answers the call without executing it.
  const auto refuse = [this, t, nr](long error) {
    fmt::print(stderr, "omig-host: {}: no child by call {} here: {}\n", t->guest->home_pid, nr,
               strerror(static_cast<int>(-error)));
    on_tracer([&] {
      user_regs_struct regs{};
      t->in_trace_stop = false;
      if (!get_registers(t->tid, &regs)) return;
      regs.orig_rax = ~0ull;
      regs.rax = static_cast<u64>(error);
      set_registers(t->tid, regs);
      resume(*t);
    });
  };
  if (thread && (flags & (CLONE_SIGHAND | CLONE_VM)) != (CLONE_SIGHAND | CLONE_VM)) {
    refuse(-EINVAL);  // as the kernel would, before home has made a thread for it
    return;
  }
  // One that vfork makes executes a program, and uses the memory as long as its parent stands still; but it may be
  // given a descriptor of it.
  const bool gives_it_on = [&] {
    const std::lock_guard lock(mutex_);
    return !t->guest->segment_fds.empty();
  }();
  const bool shares_memory = !thread && !t->guest->segments.empty() && ((flags & CLONE_VFORK) == 0 || gives_it_on);
  // The process goes home and executes the call there.
  const auto go_home_for = [&](const char* reason) {
    on_tracer([&] {
      if (put_off_call(*t)) t->frozen = true;  // it does not run again here: the freeze finds it stopped
    });
    request_home(t, 0, reason);
  };
  // Else a chain of short lives would stay for ever: each is over before homed has it sent home.
  if (!thread && is_closed()) {
    if (std::string no_room; has_room_at_home(*t, &no_room)) return go_home_for("this node takes no more guests now");
    std::this_thread::sleep_for(kAskAgain);
    return on_tracer([&] {
      if (!put_off_call(*t)) return;
      if (t->guest->freezing) ptrace(PTRACE_INTERRUPT, t->tid, 0, 0);  // this stop may have used up the freeze's
      resume(*t);
    });
  }
  if ((flags & kNeverAway) != 0 || shares_oddly || shares_memory || pidfd_oddly) {
    go_home_for(shares_memory ? "a child would share its memory" : "needs clone with namespaces or shared tables");
    return;
  }
  // One that vfork makes has its limits back as soon as it executes a program.
  if (!thread && (flags & CLONE_VFORK) == 0 && cpu_limit_is_a_rest(t->guest->pid, t->guest->header.account)) {
    go_home_for("a child would inherit what is left of its limit of CPU time");
    return;
  }
  auto birth = std::make_unique<GuestThread::Birth>();
  if (!thread) {
    const std::lock_guard lock(t->guest->files_mutex);
    birth->pins = t->guest->pins;
    birth->next_pin = t->guest->next_pin;
  }
  begin_call(*t, false);
  wire::Reply reply;
  std::vector<u8> output;
  bool linked = false;
  if (thread) {
    linked = send_frame(t->link, wire::Type::new_thread, t->call_seq) &&
             receive_reply(t->link, t->call_seq, &reply, &output);
  } else {
    const wire::Fork fork{(flags & 0xff) | (flags & CLONE_PARENT) | wire::kForkTellsExcluded};
    linked = send_frame(t->link, wire::Type::fork, t->call_seq, &fork, sizeof fork) &&
             receive_reply(t->link, t->call_seq, &reply, &output);
  }
  end_call(*t);
  if (!linked) {
    deputy_gone(*t->guest);
    return;
  }
  if (reply.ret == -EAGAIN || (thread && reply.ret == -EMFILE)) {
    go_home_for("more threads or processes than can be away, or than its home allows (ulimit -u and -n, pids.max)");
    return;
  }
  if (reply.ret < 0) {
    refuse(reply.ret);
    return;
  }
  note_effect(*t->guest);
  const i32 number = static_cast<i32>(reply.ret);
  birth->home_tid = number;
  birth->thread = thread;
  birth->original_args = args;
  birth->link = await_newborn(*t, wire::Role::thread, thread ? t->guest->home_pid : number, number);
  if (!thread && birth->link) birth->ear = await_newborn(*t, wire::Role::ear, number, 0);
  birth->born = std::make_shared<std::promise<bool>>();
  auto born = birth->born->get_future();
  if (!birth->link || (!thread && !birth->ear)) {
    if (birth->link) take_back(*t, *birth);
    go_home_for("a child could not be made at home (ulimit -u, pids.max: one that is away counts as two)");
    return;
  }
  const std::lock_guard lock(fork_mutex_);
  if (!cell_.choose_next_pid(number)) {
    take_back(*t, *birth);
    go_home_for("a child has a higher number than this node's kernel gives (kernel.pid_max)");
    return;
  }
  if (const long error = wants_pidfd ? give_pidfd(*t, number, args[2]) : 0; error != 0) {
    take_back(*t, *birth);
    refuse(error);
    return;
  }
  // Children here belong to INIT and make no SIGCHLD: home's kernel tells of their ends (KERNEL.md 3). fork and vfork
  // become clone.
  on_tracer([&] {
    user_regs_struct regs{};
    t->in_trace_stop = false;
    if (!get_registers(t->tid, &regs)) {  // it was killed
      give_up(*birth);
      return;
    }
    regs.rdi = flags & ~u64{CLONE_UNTRACED | CLONE_PIDFD};  // nobody here runs without its tracer
    if (!thread) {
      regs.rdi = (regs.rdi & ~0xffull) | CLONE_PARENT;
      if (nr != SYS_clone) {
        regs.orig_rax = SYS_clone;
        regs.rsi = regs.rdx = regs.r10 = regs.r8 = 0;
      }
    }
    get_mask(t->tid, &birth->sigmask);
    set_mask(t->tid, ~0ull);
    birth->flags = regs.rdi;
    t->birth = std::move(birth);
    set_registers(t->tid, regs);
    resume_birth(*t);
  });
  Patience patience(kBornTimeout);
  patience.until([&](milliseconds slice) { return born.wait_for(slice) == std::future_status::ready; });
}

void Visit::on_birth_event(GuestThread& parent, int event) {
  unsigned long child = 0;
  ptrace(PTRACE_GETEVENTMSG, parent.tid, 0, &child);
  if (parent.birth) {
    parent.birth->vfork = event == PTRACE_EVENT_VFORK;
    bind_child(parent, static_cast<pid_t>(child));
  } else {
    fmt::print(stderr, "omig-host: {} made a child that nobody arranged; it is ended\n", parent.guest->home_pid);
    kill(static_cast<pid_t>(child), SIGKILL);  // it must not run: home knows nothing of it
  }
  if (parent.guest->freezing) {
    ptrace(PTRACE_INTERRUPT, parent.tid, 0, 0);  // finish the call first; the stop that follows is the freeze
  }
  resume(parent);
}

void Visit::bind_child(GuestThread& parent, pid_t child) {
  const std::unique_ptr<GuestThread::Birth> birth = std::move(parent.birth);
  auto t = std::make_shared<GuestThread>();
  t->tid = child;
  t->home_tid = birth->home_tid;
  t->link = std::move(birth->link->link);
  t->link.persist();
  t->slot = birth->link->hello.slot;
  t->seq = first_seq();
  // Its first stop may have been reported before this event.
  int status = 0;
  if (const auto early = unclaimed_stops_.find(child); early != unclaimed_stops_.end()) {
    unclaimed_stops_.erase(early);
  } else {
    waitpid(child, &status, __WALL);
  }
  user_regs_struct regs{};
  const bool right_number = inner_pid(child) == birth->home_tid;
  // Signals were held off so that nothing came between the child at home and the child here.
  set_mask(parent.tid, birth->sigmask);
  set_mask(child, birth->sigmask);
  // The call's arguments were changed for our purposes; parent and child must find the program's own.
  if (!birth->thread) {
    for (const pid_t tid : {child, parent.tid}) {
      if (!get_registers(tid, &regs)) continue;
      give_back_arguments(&regs, birth->original_args);
      set_registers(tid, regs);
    }
  }
  std::shared_ptr<Guest> newborn;
  {
    const std::lock_guard lock(mutex_);
    std::shared_ptr<Guest> guest = parent.guest;
    if (!birth->thread) {
      newborn = std::make_shared<Guest>(options_.state_dir);
      newborn->home_pid = birth->home_tid;
      newborn->pid = newborn->lead = child;
      newborn->ear = std::move(birth->ear->link);
      newborn->ear.persist();
      newborn->ear_tid = birth->ear->hello.tid;
      newborn->guard_first = birth->ear->hello.guard_first;
      newborn->guard_last = birth->ear->hello.guard_last;
      newborn->able = birth->link->thread.able;
      {
        const std::lock_guard files_lock(parent.guest->files_mutex);
        newborn->files = parent.guest->files;
        newborn->pins = birth->pins;
        newborn->next_pin = birth->next_pin;
      }
      newborn->home_vmas = parent.guest->home_vmas;
      std::erase_if(newborn->home_vmas, [](const image::Vma& v) { return (v.flags & image::kDontFork) != 0; });
      for (image::Vma& v : newborn->home_vmas) v.flags &= ~(image::kExtensible | image::kExtensibleUnreserved);
      newborn->header = parent.guest->header;
      newborn->header.pid = newborn->home_pid;
      newborn->header.account = account_of_child(parent.guest->header.account, parent.guest->home_pid);
      newborn->command = parent.guest->command;
      newborn->home_uid = parent.guest->home_uid;
      newborn->job = parent.guest->job;
      newborn->home_dirty = parent.guest->home_dirty;
      newborn->ear_excluded = newborn->ear_leaves = parent.guest->ear_excluded;  // it has the same signalfds
      if (birth->vfork) {
        newborn->vfork_parent = parent.guest->pid;
        ++parent.guest->vfork_children;
      }
      guests_[newborn->home_pid] = newborn;
      guest = newborn;
    }
    t->guest = guest;
    t->status = Fd(open_status(guest->pid, child));
    guest->threads[child] = t;
    threads_[child] = t;
  }
  if (!right_number) {
    fmt::print(stderr, "omig-host: a child of {} got the wrong number; it is ended\n", parent.guest->home_pid);
    kill(child, SIGKILL);
  }
  if (newborn) {
    start_ear(newborn);
    if (newborn->ear_excluded != 0)
      ear_frame(*newborn, wire::Type::exclude, ++newborn->ear_seq, &newborn->ear_excluded, sizeof(u64));
  }
  if (birth->born) birth->born->set_value(right_number);
  t->stopped = true;
  if (t->guest->freezing) {
    t->frozen = true;
  } else {
    resume(*t);
  }
}

}  // namespace omig::host
