// SPDX-License-Identifier: Apache-2.0
#include "homed/host/sandbox/sandbox.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <poll.h>
#include <sched.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <array>
#include <csignal>
#include <vector>

#include "homed/host/ptrace/proc.h"
#include "lib/base/paths.h"
#include "lib/os/datagram.h"
#include "lib/os/error_text.h"
#include "lib/os/same_cpu.h"

namespace omig::host {
namespace {

constexpr long kTraceOptions = PTRACE_O_EXITKILL | PTRACE_O_TRACECLONE | PTRACE_O_TRACEFORK | PTRACE_O_TRACEVFORK |
                               PTRACE_O_TRACEEXEC | PTRACE_O_TRACESYSGOOD | PTRACE_O_TRACESECCOMP;

bool has_hung_up(int socket) {
  pollfd state{socket, 0, 0};
  return poll(&state, 1, 0) != 0;
}

void must(bool done, const char* what) {
  if (done) return;
  fmt::print(stderr, "omig-host: helper: {}: {} (see omctl doctor)\n", what, std::strerror(errno));
  _exit(1);
}

// Runs in the forked child, which becomes the stub in a user namespace of its own.
[[noreturn]] void become_stub(int socket, const SandboxPrograms& programs, std::span<const int> groups) {
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  for (const int group : groups) must(write(group, "0", 1) == 1, "entering the guests' cgroup");
  // Ignored and blocked signals survive exec, and would become the guests'.
  for (int number = 1; number < NSIG; ++number) std::signal(number, SIG_DFL);
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, nullptr);
  const int last_pid = open("/proc/sys/kernel/ns_last_pid", O_RDWR | O_CLOEXEC);
  must(last_pid >= 0, "/proc/sys/kernel/ns_last_pid");
  // They go out of the way of the fixed numbers first, and then into them.
  std::array fds{socket, last_pid, programs.engine.get(), programs.stub.get()};
  for (int& fd : fds) fd = fcntl(fd, F_DUPFD_CLOEXEC, kCellFiles);
  close_range(kCellHelper, ~0U, CLOSE_RANGE_CLOEXEC);
  dup2(fds[0], kCellHelper);
  dup2(fds[1], kCellLastPid);
  dup2(fds[2], kCellEngine);
  prctl(PR_SET_DUMPABLE, 1);  // Otherwise it could not write its own uid_map (guest.md 1.2).
  // A node short of memory gives up its guests first, and them rather than the host that can report their loss.
  write_file_in_place("/proc/self/oom_score_adj", "500");
  const uid_t uid = getuid();
  const gid_t gid = getgid();
  must(unshare(CLONE_NEWUSER) == 0, "unshare user namespace");
  must(write_file_in_place("/proc/self/uid_map", fmt::format("0 {} 1", uid)), "/proc/self/uid_map");
  must(write_file_in_place("/proc/self/setgroups", "deny"), "/proc/self/setgroups");
  must(write_file_in_place("/proc/self/gid_map", fmt::format("0 {} 1", gid)), "/proc/self/gid_map");
  const std::array<const char*, 2> arguments{"omig-stub", nullptr};
  // A guest that is forked from a template would otherwise have the kernel write to the stub's memory.
  const std::array<const char*, 2> environment{"GLIBC_TUNABLES=glibc.pthread.rseq=0", nullptr};
  syscall(SYS_execveat, fds[3], "", arguments.data(), environment.data(), AT_EMPTY_PATH);
  must(false, "omig-stub");
  _exit(1);
}

bool await_stop(pid_t pid, int* status) { return waitpid(pid, status, __WALL) == pid && WIFSTOPPED(*status); }

bool send_start(int socket, HomeTid pid, int go, std::span<const int> files) {
  std::vector<unsigned> indices;
  std::vector<int> fds;
  for (unsigned i = 0; i < files.size(); ++i) {
    if (files[i] < 0) continue;
    indices.push_back(i);
    fds.push_back(files[i]);
  }
  const CellStart start{pid.value, static_cast<unsigned>(files.size()), static_cast<unsigned>(fds.size())};
  bool sent = send_datagram(socket, &start, sizeof start, {&go, 1});
  for (size_t at = 0; sent && at < fds.size(); at += kMostDescriptorsPerDatagram) {
    const size_t count = std::min(fds.size() - at, kMostDescriptorsPerDatagram);
    sent = send_datagram(socket, &indices[at], count * sizeof(unsigned), {&fds[at], count});
  }
  return sent;
}

}  // namespace

Expected<SandboxPrograms> SandboxPrograms::open() {
  const auto opened = [](const char* name) { return Fd(::open(find_binary(name).c_str(), O_RDONLY | O_CLOEXEC)); };
  SandboxPrograms programs{opened("omig-stub"), opened("omig-engine")};
  if (programs.stub && programs.engine) return programs;
  return failure(fmt::format("{} is missing: reinstall omig", programs.stub ? "omig-engine" : "omig-stub"));
}

Expected<std::unique_ptr<SandboxFactory>> SandboxFactory::start(const SandboxPrograms& programs,
                                                                std::span<const int> groups) {
  std::array<int, 2> ends{};
  if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends.data()) != 0)
    return failure(fmt::format("cannot create a socket for sandboxes: {}", error_text()));
  Fd here(ends[0]);
  const Fd there(ends[1]);
  const pid_t child = _Fork();  // A sanitizer would give the child of fork() a second thread.
  if (child < 0) return failure(fmt::format("cannot start the process that makes sandboxes: {}", error_text()));
  if (child == 0) become_stub(there.get(), programs, groups);
  return std::make_unique<SandboxFactory>(std::move(here));
}

Expected<std::pair<pid_t, Fd>> SandboxFactory::order(CellOrder what) {
  int child = 0;
  int socket = -1;
  if (!send_datagram(stub_.get(), &what, sizeof what) ||
      receive_datagram(stub_.get(), &child, sizeof child, {&socket, 1}) != sizeof child)
    return failure(ErrorCode::unfit_for_program, "cannot make namespaces for a guest here (omctl doctor says why)");
  if (child < 0)
    return failure(ErrorCode::unfit_for_program,
                   fmt::format("cannot make namespaces for a guest here: {}", std::strerror(-child)));
  return std::pair(child, Fd(socket));
}

Expected<std::unique_ptr<Sandbox>> SandboxFactory::make() {
  auto init = order(CellOrder::sandbox);
  if (!init) return failure(init.error());
  return std::make_unique<Sandbox>(init->first, std::move(init->second));
}

std::shared_ptr<GuestTemplate> SandboxFactory::make_template() {
  const std::lock_guard lock(mutex_);
  auto made = order(CellOrder::guest_template);
  return made ? std::make_shared<GuestTemplate>(made->first, std::move(made->second)) : nullptr;
}

Expected<std::unique_ptr<Sandbox>> SandboxFactory::take() {
  const std::lock_guard lock(mutex_);
  if (std::unique_ptr<Sandbox> spare = std::move(spare_); spare && spare->is_alive()) return spare;
  return make();
}

void SandboxFactory::make_ahead() {
  const std::lock_guard lock(mutex_);
  if (!spare_) spare_ = make().value_or(nullptr);
}

bool SandboxFactory::is_broken() const { return has_hung_up(stub_.get()); }

Expected<> Sandbox::start_guest(HomeTid pid, const std::string& clock_offsets, std::span<const int> files,
                                GuestTemplate* origin) {
  if (!init_has_answered())
    return failure(ErrorCode::unfit_for_program, "cannot make namespaces for a guest here (omctl doctor says why)");
  if (!clock_offsets.empty() && !write_file_in_place(proc_file(init_, "timens_offsets"), clock_offsets))
    return failure(fmt::format("cannot set the guest's clocks: {}", std::strerror(errno)));
  std::array<int, 2> ends{};
  if (pipe2(ends.data(), O_CLOEXEC) != 0) return failure("cannot create a pipe to the sandbox: " + error_text());
  const Fd go_there(ends[0]);
  const Fd go_here(ends[1]);
  session_ = pid;
  const auto start = [&](int socket) { return send_start(socket, pid, go_there.get(), files); };
  if (origin != nullptr && !origin->fork_guest(init_, start))
    return failure(ErrorCode::busy, "busy: the target has just lost the memory of its relatives, try again");
  const CellStart forked;
  const bool is_sent = origin != nullptr ? send_datagram(socket_.get(), &forked, sizeof forked) : start(socket_.get());
  if (!is_sent || !init_has_answered()) return failure("the guest's init died (host.log there says why)");
  return trace_guest(go_here.get());
}

Expected<> Sandbox::trace_guest(int go) {
  const std::string children = read_file(fmt::format("/proc/{0}/task/{0}/children", init_));
  guest_ = static_cast<pid_t>(std::strtol(children.c_str(), nullptr, 10));
  if (guest_ <= 0) return failure("the guest's init has no child");
  if (ptrace(PTRACE_SEIZE, guest_, 0, kTraceOptions) != 0)
    return failure(fmt::format("cannot trace the guest: {} (omctl doctor)", std::strerror(errno)));
  const SameCpu together(guest_);
  int status = 0;
  bool alive = write(go, "g", 1) == 1 && await_stop(guest_, &status);
  if (alive && (status >> 8) == SIGTRAP) return {};  // A template's guest stops like this.
  while (alive && (status >> 16) != PTRACE_EVENT_EXEC)
    alive = ptrace(PTRACE_CONT, guest_, 0, 0) == 0 && await_stop(guest_, &status);
  // The exec call still has its exit to report. After that, injected calls count their stops right.
  if (alive && ptrace(PTRACE_SYSCALL, guest_, 0, 0) == 0 && await_stop(guest_, &status)) return {};
  return failure("the guest died at its start");
}

bool Sandbox::init_has_answered() {
  int answer = -1;
  return receive_datagram(socket_.get(), &answer, sizeof answer) == sizeof answer && answer == 0;
}

int Sandbox::ask_init(int number) {
  const std::lock_guard lock(mutex_);
  int result = -EPIPE;
  if (send_datagram(socket_.get(), &number, sizeof number)) receive_datagram(socket_.get(), &result, sizeof result);
  return result;
}

// The kernel drops the socket of one that is made while the host has no descriptor left.
bool Sandbox::is_alive() const { return socket_ && !has_hung_up(socket_.get()); }

// Init is our child, so its pid stays its own until we have waited for it. It ends only after its tracer has collected
// all that died with it (kernel/pid_namespace.c, zap_pid_ns_processes).
void Sandbox::destroy() {
  if (std::exchange(destroyed_, true)) return;
  kill(init_, SIGKILL);
  for (pid_t ended = 0; guest_ != 0 && ended != init_;) {
    ended = waitpid(-1, nullptr, __WALL | __WNOTHREAD);
    if (ended == init_) return;
    if (ended < 0 && errno != EINTR) break;
  }
  while (waitpid(init_, nullptr, __WALL) < 0 && errno == EINTR) {
  }
}

}  // namespace omig::host
