// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/freeze.h"

#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <setjmp.h>
#include <signal.h>
#include <sys/ptrace.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <thread>

#include "homed/host/ptrace/call_watch.h"
#include "homed/host/ptrace/cut_copy.h"
#include "homed/host/ptrace/parked.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/ptrace/restarted_call.h"
#include "lib/base/clocks.h"
#include "lib/base/patience.h"
#include "lib/os/proc.h"
#include "preload/engine/poll_first.h"

namespace omig::host {

using Clock = std::chrono::steady_clock;

namespace {

// PTRACE_SEIZE waits for an execve that another thread has begun, and that execve waits for the threads that we have
// stopped. The kernel restarts PTRACE_SEIZE after every signal, so the handler of a timer jumps out of it.
thread_local sigjmp_buf* volatile seizing = nullptr;

// While it exists, seize() in this thread fails after a time-out.
class SeizeTimer {
 public:
  explicit SeizeTimer(std::chrono::milliseconds limit) {
    [[maybe_unused]] static const int installed = [] {
      struct sigaction action {};
      action.sa_handler = [](int) {
        if (seizing != nullptr) siglongjmp(*seizing, 1);
      };
      action.sa_flags = SA_RESTART | SA_NODEFER;
      return sigaction(SIGALRM, &action, nullptr);
    }();
    sigevent event{};
    event.sigev_notify = SIGEV_THREAD_ID;
    event.sigev_signo = SIGALRM;
    event._sigev_un._tid = gettid();
    exists_ = timer_create(CLOCK_MONOTONIC, &event, &timer_) == 0;
    const timespec period{limit.count() / 1000 + 2, 0};
    const itimerspec times{period, period};
    if (exists_) timer_settime(timer_, 0, &times, nullptr);
  }
  ~SeizeTimer() {
    if (exists_) timer_delete(timer_);
  }
  SeizeTimer(const SeizeTimer&) = delete;
  SeizeTimer& operator=(const SeizeTimer&) = delete;

  bool exists() const { return exists_; }

 private:
  timer_t timer_{};
  bool exists_ = false;
};

// Returns 0, the errno of PTRACE_SEIZE, or ETIMEDOUT.
int seize(pid_t tid) {
  sigjmp_buf timed_out;
  if (sigsetjmp(timed_out, 0) != 0) {
    seizing = nullptr;
    return ETIMEDOUT;
  }
  seizing = &timed_out;
  const long result = ptrace(PTRACE_SEIZE, tid, 0, PTRACE_O_TRACESYSGOOD);
  seizing = nullptr;
  return result == 0 ? 0 : errno;
}

// Where the kernel can (Linux 6.4) and the program wants its calls as signals, ours would be as well.
bool has_its_calls_as_signals(pid_t tid) {
  constexpr auto kGetConfig = static_cast<__ptrace_request>(0x4211);  // PTRACE_GET_SYSCALL_USER_DISPATCH_CONFIG
  struct {
    u64 mode = 0, selector = 0, offset = 0, bytes = 0;
  } config;
  return ptrace(kGetConfig, tid, sizeof config, &config) == 0 && config.mode != 0;
}

// `regs` are about to issue a wait again. The kernel is to do that, or to end the wait with EINTR if a signal has come
// meanwhile whose handler runs first (ERESTARTNOHAND).
user_regs_struct as_interrupted(user_regs_struct regs) {
  regs.orig_rax = regs.rax;
  regs.rax = static_cast<u64>(-514L);
  regs.rip += 2;
  return regs;
}

void restart_unless_handled(pid_t tid, const user_regs_struct& regs) { set_registers(tid, as_interrupted(regs)); }

// A sleep that has begun between the probe and the stop is known only by the time left that the kernel has written.
u64 deadline_from_rest_ns(pid_t tid, const user_regs_struct& regs, u64 stopped_ns) {
  const auto args = arguments_of(regs);
  const auto wait = static_cast<long>(regs.rax) == -516 ? timed_wait(regs.orig_rax, args.data()) : std::nullopt;
  timespec rest{};
  if (!wait || !wait->rest_at || !read_memory(tid, args[*wait->rest_at], &rest, sizeof rest)) return 0;
  return stopped_ns + rest.tv_sec * 1'000'000'000ULL + rest.tv_nsec;
}

// `regs` are about to issue the rest of a partly done transfer.
void poll_before_rest(pid_t pid, const EngineHead& head, user_regs_struct* regs) {
  const Fd file = fd_of(pid, regs->rdi);
  const auto has_timeout = [&](int option) {
    timeval wait{};
    socklen_t bytes = sizeof wait;
    return getsockopt(file.get(), SOL_SOCKET, option, &wait, &bytes) == 0 && (wait.tv_sec != 0 || wait.tv_usec != 0);
  };
  const auto store = [&](u64 at, const WaitFrame& wait) { return write_memory(pid, at, &wait, sizeof wait); };
  if (rest_needs_poll(*regs, fcntl(file.get(), F_GETFL), has_timeout) && poll_first(regs, {}, head.wait_first, store))
    *regs = as_interrupted(*regs);
}

}  // namespace

Expected<> FrozenProcess::interrupt(pid_t tid) {
  const auto sleep = probe_sleep(pid_, tid);
  if (const int error = watched_.erase(tid) != 0 ? 0 : seize(tid); error != 0) {
    if (error == ETIMEDOUT) return failure(ErrorCode::busy, "busy: a thread executes another program, try again");
    // A thread that is just ending is still listed, but cannot be traced any more (EPERM).
    if (error == ESRCH || (tid != pid_ && has_ended(pid_, tid))) return {};
    if (has_ended(pid_, tid)) return failure("its first thread has ended");
    return failure(error == EPERM ? ErrorCode::needs_root : ErrorCode::failed,
                   fmt::format("cannot trace thread {}: {}", tid, strerror(error)));
  }
  tids_.push_back(tid);
  sleeps_.push_back(sleep);
  stopped_ns_.push_back(0);
  if (ptrace(PTRACE_INTERRUPT, tid, 0, 0) != 0 && errno != ESRCH) {
    return failure(fmt::format("cannot stop thread {}: {}", tid, strerror(errno)));
  }
  return {};
}

// Returns true if the thread has stopped or ended.
Expected<bool> FrozenProcess::poll_stop(pid_t tid) {
  int status = 0;
  const pid_t got = waitpid(tid, &status, __WALL | WNOHANG);
  if (got < 0 && errno != EINTR) return process_ended();
  if (got != tid) return false;
  const auto index = std::ranges::find(tids_, tid) - tids_.begin();
  if (!WIFSTOPPED(status)) {
    tids_.erase(tids_.begin() + index);
    sleeps_.erase(sleeps_.begin() + index);
    stopped_ns_.erase(stopped_ns_.begin() + index);
    if (tid == pid_) return process_ended();
    return true;
  }
  if ((status >> 16) == PTRACE_EVENT_STOP) {
    if (WSTOPSIG(status) != SIGTRAP) return failure(ErrorCode::stopped, kStopped);
    stopped_ns_[index] = monotonic_ns();
    repeat_cut_generation(tid, true);
    repeat_cut_copy(pid_, tid);
    return true;
  }
  // About to take a signal: it takes it, and stops before the handler's first instruction. (Held back here it would
  // lose its siginfo and its place in the queue with the first injected call.)
  const bool is_call = WSTOPSIG(status) == (SIGTRAP | 0x80);
  if (is_call) put_off_call(tid);
  ptrace(PTRACE_INTERRUPT, tid, 0, 0);
  ptrace(PTRACE_CONT, tid, 0, is_call ? 0 : WSTOPSIG(status));
  return false;
}

// A thread needs a CPU to stop, which takes long just where a move is needed most. So they wait for it together, and
// runnable ones get more time. All are waited for even after a failure, or their waits could not be resumed.
Expected<> FrozenProcess::stop_together(std::span<const pid_t> tids, Clock::time_point deadline) {
  constexpr std::chrono::seconds kLongestForCpu{3};
  const auto first = std::ssize(tids_);
  Expected<> outcome;
  for (size_t i = 0; outcome && i < tids.size(); ++i) outcome = interrupt(tids[i]);
  std::vector<pid_t> running(tids_.begin() + first, tids_.end());
  const auto is_runnable = [&](pid_t tid) { return read_thread_stat(pid_, tid).value_or(ProcStat()).state == 'R'; };
  const auto is_settled = [&](pid_t tid) {
    const Expected<bool> has_stopped = poll_stop(tid);
    if (!has_stopped && outcome) outcome = failure(has_stopped.error());
    return has_stopped.value_or(true);
  };
  const Clock::time_point began = Clock::now();
  for (;;) {
    const Clock::time_point now = Clock::now();
    const bool is_last =
        now > deadline && (now > deadline + kLongestForCpu || std::ranges::none_of(running, is_runnable));
    std::erase_if(running, is_settled);
    if (running.empty() || (is_last && !outcome)) return outcome;
    if (is_last)
      return failure(ErrorCode::busy,
                     "busy: a thread does not stop now (vfork in progress or waiting for a device), try again");
    // waitpid has no time-out of its own. Asking often would take the CPU that the threads are waiting for.
    std::this_thread::sleep_for(
        std::clamp<Clock::duration>((now - began) / 4, std::chrono::microseconds(100), std::chrono::milliseconds(2)));
  }
}

Expected<> FrozenProcess::stop_threads(Clock::time_point deadline) {
  for (bool found_new = true; found_new;) {
    const bool is_first_pass = tids_.empty();
    std::vector<pid_t> tasks = read_tasks(pid_);
    if (tasks.empty()) return process_ended();
    std::erase_if(tasks, [&](pid_t tid) { return std::ranges::find(tids_, tid) != tids_.end(); });
    found_new = !tasks.empty();
    constexpr size_t kMostTogether = 32;
    for (size_t at = 0; at < tasks.size(); at += kMostTogether) {
      const auto group = std::span(tasks).subspan(at, std::min(kMostTogether, tasks.size() - at));
      if (auto stopped = stop_together(group, std::min(deadline, Clock::now() + kFreezeLimit)); !stopped)
        return stopped;
    }
    if (found_new && !is_first_pass && Clock::now() > deadline)
      return failure(ErrorCode::busy, "busy: its threads come and go faster than they can be stopped, try again");
  }
  if (tids_.empty() || tids_.front() != pid_) return failure("its first thread has ended");
  return {};
}

Expected<> FrozenProcess::freeze(pid_t pid, std::chrono::milliseconds limit) {
  pid_ = pid;
  // Many threads take longer to stop, although none of them is slow.
  const auto in_all = limit + std::chrono::milliseconds(5) * std::ssize(list_tids(pid));
  const SeizeTimer timer(in_all);
  if (!timer.exists()) return failure(fmt::format("cannot create a timer for the freeze: {}", strerror(errno)));
  Expected<> stopped = stop_threads(Clock::now() + in_all);
  if (!stopped) release();
  return stopped;
}

Expected<> FrozenProcess::run_watched(const std::function<void(std::span<const pid_t>)>& watch,
                                      std::chrono::milliseconds limit) {
  const std::vector<pid_t> tids = tids_;
  for (const pid_t tid : tids) {
    if (const auto again = rewound_.extract(tid)) restart_unless_handled(tid, again.mapped());
    ptrace(PTRACE_SYSCALL, tid, 0, 0);
    watched_.insert(tid);
  }
  forget_threads();
  watch(tids);
  return freeze(pid_, limit);
}

bool FrozenProcess::signal_pending(pid_t tid) const {
  const int fd = open_status(pid_, tid);
  if (fd < 0) return false;
  const auto masks = read_masks(fd);
  close(fd);
  return masks && has_deliverable_signal(*masks);
}

user_regs_struct FrozenProcess::issue_again(pid_t tid, image::Thread thread, u64 deadline_ns) {
  Rest none;
  thread.sleep_deadline_ns = deadline_ns;
  wait_for_the_rest(&thread, monotonic_ns(), 0, &none);
  set_registers(tid, thread.regs);
  return rewound_[tid] = thread.regs;
}

Expected<> FrozenProcess::capture(const EngineHead& head) {
  forget_capture();
  own_gadget_ = true;
  const std::string auxv = read_file(proc_file(pid_, "auxv"), sizeof image::Header::auxv);
  for (const pid_t tid : tids_) step_out_of_vdso(tid, {reinterpret_cast<const u8*>(auxv.data()), auxv.size()});
  for (size_t i = 0; i < tids_.size(); ++i) {
    image::Thread thread;
    thread.tid = tids_[i];
    if (!capture_thread(tids_[i], &thread)) {
      return process_ended();
    }
    if (has_its_calls_as_signals(tids_[i])) {
      return failure("it intercepts its own system calls (syscall user dispatch)");
    }
    const bool pending = signal_pending(tids_[i]);
    user_regs_struct& here = here_.emplace_back(thread.regs);
    enter_prepared_restart(pid_, &thread.regs);
    u64 deadline = 0;
    const bool waited_first = leave_wait_first(pid_, head.wait_first, &thread.regs, &deadline);
    if (!pending && head.finish_write != 0) cut_write(pid_, head.finish_write, &thread);
    // It was stopped before (pre-copy), and the kernel no longer tells which call this is or when it began to wait.
    if (const auto known = waits_.extract(tids_[i]);
        known && thread.regs.orig_rax == SYS_restart_syscall && static_cast<long>(thread.regs.rax) == -516 &&
        known.mapped().deadline_ns > stopped_ns_[i] &&  // Otherwise SIGSTOP may have interrupted a later call.
        known.mapped().rip == thread.regs.rip && known.mapped().args == arguments_of(thread.regs)) {
      thread.regs.orig_rax = known.mapped().nr;
      deadline = known.mapped().deadline_ns;
    }
    thread.regs.orig_rax = interrupted_call(pid_, thread.regs);
    const user_regs_struct at_stop = thread.regs;
    if (!waited_first && deadline == 0 && sleeps_[i])
      deadline = sleep_deadline_ns(*sleeps_[i], pid_, tids_[i], at_stop, stopped_ns_[i]);
    if (!waited_first && deadline == 0) deadline = deadline_from_rest_ns(tids_[i], at_stop, stopped_ns_[i]);
    if (is_parked(here_.front()) ? !is_parked(at_stop) : in_engine(at_stop)) {
      return failure(ErrorCode::busy, "busy: it is just coming home, try again");
    }
    if (is_parked(at_stop)) {
      threads_.push_back(thread);
      diverted_.push_back(false);
      continue;
    }
    normalise_restart(pid_, &thread, pending);
    if (waited_first && deadline != 0) thread.cut_short = wire::CutShort::eintr;
    const long result = static_cast<long>(at_stop.rax);
    if (static_cast<long>(here.rax) > 0 && thread.done_bytes != 0) {  // also one that was cut in finish_write already
      if (finish_write_here(pid_, head.finish_write, thread, &here)) {
        poll_before_rest(pid_, head, &here);
        set_registers(tids_[i], here);
      }
    } else if (result == -EINTR && thread.regs.rip != at_stop.rip) {
      // Only our stop made it EINTR (epoll_wait): wherever it goes on, it waits for what is left of its time.
      here = issue_again(tids_[i], thread, deadline);
    }
    // -512 and a deadline: a terminal's read.
    const bool again = result == -516 || result == -514 || (result == -EINTR && !pending) || result == -512;
    if (again && deadline != 0 && sleeps_[i])
      deadline = noted_deadline_ns(pid_, tids_[i], sleeps_[i]->time_ns, deadline);
    if (deadline != 0 && result == -516)
      waits_[tids_[i]] = {at_stop.orig_rax, deadline, at_stop.rip, arguments_of(at_stop)};
    if (deadline != 0 && again) {  // issue it again, for the rest of the time
      thread.restart_at_home = 0;
      thread.sleep_deadline_ns = deadline;
      thread.regs.rax = at_stop.orig_rax;
      thread.regs.rip = at_stop.rip - 2;
    } else if (waited_first) {
      thread.sleep_deadline_ns = deadline;
    }
    if (const u64 known = forget_the_rest(pid_, &thread); known != 0 && again) thread.sleep_deadline_ns = known;
    threads_.push_back(thread);
    diverted_.push_back(false);
  }
  u64 blocked = 0;
  for (const image::Thread& thread : threads_) blocked |= thread.sigmask;
  batch_ = HomeBatch::of(pid_, head, blocked);
  return {};
}

// Should we be killed meanwhile, the kernel lets the thread run from where it stands: so each step leaves it registers
// from which it finds back by itself, behind the call by a signal frame below its stack's red zone. Only where the
// stack has not grown that far yet there is none.
std::vector<long> FrozenProcess::inject_all(u64 gadget, std::span<const InjectedCall> calls) {
  image::Thread back = threads_[0];
  back.regs = here_[0];
  back.done_bytes = 0;
  normalise_restart(pid_, &back, true);
  constexpr size_t kMostInBatch = 8;
  const u64 list_bytes = batch_ && calls.size() <= kMostInBatch ? HomeBatch::bytes_for(calls.size()) : 0;
  const u64 list_at = back.regs.rsp - kRedZoneBytes - list_bytes;
  const u64 at = (list_at - make_signal_frame(back, 0).size()) & ~63ull;
  const std::vector<u8> frame = make_signal_frame(back, at);
  // What lies below its stack need not be stack: goroutines have small ones. So it is put back.
  std::vector<u8> kept(list_at + list_bytes - at);
  const bool mapped = read_memory(pid_, at, kept.data(), kept.size());
  bool safe = mapped && write_memory(pid_, at, frame.data(), frame.size()) && (own_gadget_ || restorer_ != 0);
  // The frame begins with the address that a handler returns to.
  if (!own_gadget_ && safe) safe = write_memory(pid_, at, &restorer_, sizeof restorer_);
  const u64 stack = own_gadget_ ? at + 8 : at;
  const auto together = safe && list_bytes != 0 ? batch_->run(calls, at, list_at) : std::nullopt;
  std::vector<long> results = together.value_or(std::vector<long>(calls.size(), -ESRCH));
  for (size_t i = 0; !together && i < calls.size(); ++i) {
    if (!prepare_injection(pid_, gadget, calls[i].nr, calls[i].args, safe ? stack : 0)) return results;
    if (i == 0) set_mask(pid_, ~0ull);
    results[i] = run_injection(pid_, true);
  }
  // With the kernel's own code of an interrupted call, if any: being let go makes it look for signals, and then it
  // restarts the call or ends it, with its restart block, as if nothing had been (signal.c, __ptrace_unlink).
  set_mask(pid_, threads_[0].sigmask);
  set_registers(pid_, here_[0]);
  if (mapped) write_memory(pid_, at, kept.data(), kept.size());
  return results;
}

long FrozenProcess::inject(u64 gadget, long nr, std::initializer_list<u64> args) {
  InjectedCall call{nr};
  std::ranges::copy(args, call.args.begin());
  return inject_all(gadget, {&call, 1}).front();
}

bool FrozenProcess::divert(size_t index, u64 entry, u64 argument, u64 stack) {
  user_regs_struct regs = threads_[index].regs;
  regs.rip = entry;
  regs.rdi = argument;
  regs.rsp = stack;
  regs.orig_rax = ~0ull;
  regs.eflags &= ~0x500ull;  // TF and DF
  // In this order: the engine blocks all signals itself, but nobody would unblock them for a thread not yet diverted.
  if (!set_registers(tids_[index], regs) || !set_mask(tids_[index], ~0ull)) return false;
  diverted_[index] = true;
  rewound_.erase(tids_[index]);
  return true;
}

// A freeze that was given up halfway must not be what ends a wait either.
void FrozenProcess::resume_wait(size_t i) {
  image::Thread thread;
  if (!get_registers(tids_[i], &thread.regs)) return;
  const user_regs_struct at_stop = thread.regs;
  if (static_cast<long>(at_stop.rax) != -EINTR || static_cast<long>(at_stop.orig_rax) < 0 || signal_pending(tids_[i]))
    return;
  normalise_restart(pid_, &thread, false);
  issue_again(tids_[i], thread,
              sleeps_[i] ? sleep_deadline_ns(*sleeps_[i], pid_, tids_[i], at_stop, stopped_ns_[i]) : 0);
}

// The kernel would finish a poll by restart_syscall, which does not show the next mover when it ends: that move would
// begin its time anew. So it becomes a poll for the rest.
void FrozenProcess::abandon() {
  for (size_t i = 0; i < threads_.size(); ++i) {
    image::Thread thread = threads_[i];
    if (diverted_[i] || static_cast<long>(here_[i].rax) != -516 || thread.regs.rax != SYS_poll ||
        thread.sleep_deadline_ns == 0)
      continue;
    Rest none;
    wait_for_the_rest(&thread, monotonic_ns(), 0, &none);
    restart_unless_handled(tids_[i], thread.regs);
  }
  release();
}

void FrozenProcess::release() {
  std::vector<pid_t> killed;
  for (size_t i = 0; i < tids_.size(); ++i) {
    if (i >= threads_.size()) resume_wait(i);
    if (const auto again = rewound_.extract(tids_[i])) restart_unless_handled(tids_[i], again.mapped());
    if (ptrace(PTRACE_DETACH, tids_[i], 0, 0) != 0 && i < threads_.size()) killed.push_back(tids_[i]);
  }
  // Its parent does not learn that it has ended before we have collected its threads, the first one last.
  Patience patience(std::chrono::seconds(1));
  for (; !killed.empty(); killed.pop_back())
    patience.until([&](std::chrono::milliseconds) {
      if (waitpid(killed.back(), nullptr, __WALL | WNOHANG) != 0) return true;
      std::this_thread::sleep_for(std::chrono::microseconds(100));
      return false;
    });
  forget_threads();
}

void FrozenProcess::forget_threads() {
  tids_.clear();
  sleeps_.clear();
  stopped_ns_.clear();
  forget_capture();
}

void FrozenProcess::forget_capture() {
  here_.clear();
  threads_.clear();
  diverted_.clear();
}

}  // namespace omig::host
