// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/proxy_parent.h"

#include <poll.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <array>
#include <cerrno>

#include "lib/os/pidfd.h"
#include "lib/os/proc.h"

namespace omig {
namespace {

// Any other request to the witness is the number of a signal.
constexpr int kParentStops = -1, kParentRuns = -2;
constexpr std::array kRequestsToEnd{SIGHUP, SIGINT, SIGQUIT, SIGTERM};

sigset_t only_signal(int signal) {
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, signal);
  return set;
}

sigset_t every_signal() {
  sigset_t set;
  sigfillset(&set);
  return set;
}

void take_default_action(int signal) {
  const sigset_t set = only_signal(signal);
  static_cast<void>(std::signal(signal, SIG_DFL));
  kill(getpid(), signal);
  sigprocmask(SIG_UNBLOCK, &set, nullptr);
  sigprocmask(SIG_BLOCK, &set, nullptr);
}

bool take_pending(int signal, pid_t unless_from) {
  const sigset_t set = only_signal(signal);
  const timespec at_once{};
  siginfo_t taken{};
  return sigtimedwait(&set, &taken, &at_once) == signal && taken.si_pid != unless_from;
}

bool is_in_stop(pid_t pid) {
  const auto stat = read_stat(pid);
  return stat && (stat->state == 'T' || stat->state == 't');
}

// The kernel signals the members of a group from the youngest on, so the witness has a signal before the parent asks.
[[noreturn]] void be_witness(int socket, pid_t parent, pid_t child) {
  constexpr int kLookEvery_ms = 200;
  prctl(PR_SET_NAME, "omig-witness");  // `killall omctl` must not look like a signal to the group.
  const int child_fd = pidfd_of(child).release();
  for (int request = 0;;) {
    pollfd asked{socket, POLLIN, 0};
    // Somebody may continue or kill the child alone.
    while (request == kParentStops && poll(&asked, 1, kLookEvery_ms) == 0)
      if (!is_in_stop(child)) kill(parent, SIGCONT);
    if (read(socket, &request, sizeof request) != sizeof request) break;
    const bool has_it = request > 0 && take_pending(request, parent);
    send(socket, &has_it, sizeof has_it, MSG_NOSIGNAL);
  }
  syscall(SYS_pidfd_send_signal, child_fd, SIGKILL, nullptr, 0);  // Only SIGKILL ends the parent before the child.
  _exit(0);
}

}  // namespace

pid_t ProxyParent::fork_child() {
  const sigset_t all = every_signal();
  sigset_t callers_mask;
  sigprocmask(SIG_SETMASK, &all, &callers_mask);
  const auto callers_action = std::signal(SIGCHLD, SIG_DFL);
  std::array<int, 2> gate{};
  if (pipe(gate.data()) != 0) return -1;
  Fd opened(gate[0]), held(gate[1]);
  child_ = fork();
  if (child_ > 0) {
    // The child waits until the witness exists.
    dup2(held.get(), STDIN_FILENO);
    for (const int fd : {opened.release(), held.release(), STDOUT_FILENO})
      if (fd != STDIN_FILENO) close(fd);
    close_range(STDERR_FILENO + 1, ~0U, 0);
    start_witness();
    close(STDIN_FILENO);
    return child_;
  }
  held.reset();
  pollfd closed{opened.get(), POLLIN, 0};
  poll(&closed, 1, -1);
  static_cast<void>(std::signal(SIGCHLD, callers_action));
  sigprocmask(SIG_SETMASK, &callers_mask, nullptr);
  return child_;
}

// Without a witness, every signal is passed on.
void ProxyParent::start_witness() {
  std::array<int, 2> ends{};
  if (socketpair(AF_UNIX, SOCK_SEQPACKET, 0, ends.data()) != 0) return;
  to_witness_.reset(ends[0]);
  const Fd to_parent(ends[1]);
  const pid_t parent = getpid();
  witness_ = fork();
  if (witness_ != 0) return;
  to_witness_.reset();
  close(STDIN_FILENO);
  be_witness(to_parent.get(), parent, child_);
}

// A SIGSTOP to the group stops the witness too, and the SIGCONT may have gone to the parent alone.
bool ProxyParent::ask_witness(int request) const {
  constexpr int kLookEvery_ms = 100;
  if (send(to_witness_.get(), &request, sizeof request, MSG_NOSIGNAL) < 0) return false;
  pollfd answered{to_witness_.get(), POLLIN, 0};
  while (poll(&answered, 1, kLookEvery_ms) == 0)
    if (is_in_stop(witness_)) kill(witness_, SIGCONT);
  bool answer = false;
  return read(to_witness_.get(), &answer, sizeof answer) == sizeof answer && answer;
}

void ProxyParent::pass_on(const siginfo_t& signal) const {
  const int number = signal.si_signo;
  const bool is_from_process = signal.si_code <= 0;
  if (is_from_process ? signal.si_pid == witness_ : number == SIGCHLD) return;
  const bool was_for_group = ask_witness(number);
  // A child that has made a group of its own would have remained in ours, had it been the leader in our place.
  const bool has_missed_it =
      (getpgrp() == getpid() && getpgid(child_) == child_) || (number == SIGCONT && is_in_stop(child_));
  const bool is_from_child = is_from_process && signal.si_pid == child_;
  if (was_for_group && (is_from_child || !has_missed_it)) return;
  const pid_t target = is_from_child ? getppid() : child_;
  if (target == 0) return;  // Our parent is outside this pid namespace.
  if (signal.si_code == SI_QUEUE)
    sigqueue(target, number, signal.si_value);
  else
    kill(was_for_group && getpgid(child_) == child_ ? -child_ : target, number);
}

// A pending SIGCONT is about to end the child's stop, and a stop of ours would discard it.
void ProxyParent::stop_like_child(int signal) const {
  ask_witness(kParentStops);
  sigset_t pending;
  sigpending(&pending);
  if (sigismember(&pending, SIGCONT) == 0) take_default_action(signal);
  ask_witness(kParentRuns);
}

rusage ProxyParent::await_exit() {
  const sigset_t all = every_signal();
  rusage usage{};
  for (;;) {
    siginfo_t event{};
    // The C library's waitid() has no place for the usage.
    if (syscall(SYS_waitid, P_PID, child_, &event, WEXITED | WNOHANG | WNOWAIT, &usage) != 0 || event.si_pid != 0)
      break;
    if (waitid(P_PID, static_cast<id_t>(child_), &event, WSTOPPED | WNOHANG) == 0 && event.si_pid != 0)
      stop_like_child(event.si_status);
    else if (sigwaitinfo(&all, &event) > 0)
      pass_on(event);
  }
  if (witness_ > 0 && kill(witness_, SIGKILL) == 0) waitpid(witness_, nullptr, 0);
  to_witness_.reset();
  for (const int signal : kRequestsToEnd) take_pending(signal, 0);  // These were meant for the child.
  return usage;
}

bool ProxyParent::await_input(int fd, std::chrono::milliseconds timeout) {
  sigset_t requests;
  sigemptyset(&requests);
  for (const int signal : kRequestsToEnd) sigaddset(&requests, signal);
  const Fd signals(signalfd(-1, &requests, SFD_CLOEXEC));
  std::array<pollfd, 2> inputs{{{fd, POLLIN, 0}, {signals.get(), POLLIN, 0}}};
  while (poll(inputs.data(), inputs.size(), static_cast<int>(timeout.count())) < 0 && errno == EINTR) continue;
  return inputs[1].revents == 0;
}

int ProxyParent::end_like_child() const {
  int status = 0;
  waitpid(child_, &status, 0);
  if (WIFEXITED(status)) return WEXITSTATUS(status);
  prctl(PR_SET_DUMPABLE, 0);  // Our core would replace the child's.
  take_default_action(WTERMSIG(status));
  return 128 + WTERMSIG(status);
}

}  // namespace omig
