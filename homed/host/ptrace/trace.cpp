// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/trace.h"

#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <sys/ptrace.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <climits>
#include <cstring>
#include <mutex>
#include <ranges>
#include <shared_mutex>
#include <stdexcept>
#include <utility>

#include "homed/host/ptrace/proc.h"
#include "homed/host/ptrace/restarted_call.h"
#include "lib/base/scheduling.h"
#include "lib/image/sigframe.h"
#include "lib/image/xsave.h"

namespace omig::host {
namespace {

constexpr long kNtX86Xstate = 0x202;

long ptrace_raw(long request, pid_t tid, u64 addr, void* data) { return syscall(SYS_ptrace, request, tid, addr, data); }

}  // namespace

// Waits for the next stop of exactly this thread. -1: it died, and whoever collects the dead will find it.
//
// Only for a stop: the end of a process' first thread is not told before its tracer has collected all others, so who
// waits for that end alone waits for ever (kernel/exit.c, delay_group_leader). For a stop of a dead one nobody waits.
//
// Callers let the thread go on from any stop that is not theirs. From a seccomp stop that would be a clone which nobody
// has looked at. We make no such call: the guest has put code of its own in the engine's place, and ends here.
int wait_stop(pid_t tid) {
  siginfo_t info{};
  while (waitid(P_PID, static_cast<id_t>(tid), &info, WSTOPPED | __WALL) != 0)
    if (errno != EINTR) return -1;
  if (info.si_status >> 8 == PTRACE_EVENT_SECCOMP) {
    fmt::print(stderr, "omig-host: a guest runs its own code in place of the engine's; it is ended\n");
    kill(tid, SIGKILL);
    return -1;
  }
  return info.si_status << 8 | 0x7f;  // as waitpid has it
}

bool get_registers(pid_t tid, user_regs_struct* regs) {
  iovec io{regs, sizeof *regs};
  return ptrace_raw(PTRACE_GETREGSET, tid, NT_PRSTATUS, &io) == 0;
}

bool set_registers(pid_t tid, const user_regs_struct& regs) {
  user_regs_struct copy = regs;
  iovec io{&copy, sizeof copy};
  return ptrace_raw(PTRACE_SETREGSET, tid, NT_PRSTATUS, &io) == 0;
}

bool set_xsave(pid_t tid, const image::Thread& thread) {
  // In the length that the kernel here has: longer or shorter than where it comes from, if the processors differ.
  u8 bytes[image::kXsaveMaxBytes] = {};
  iovec io{bytes, sizeof bytes};
  if (ptrace_raw(PTRACE_GETREGSET, tid, kNtX86Xstate, &io) != 0) return false;
  const u32 needed = image::shape_in_frame(thread.xsave, thread.xsave_bytes).bytes;
  if (needed > io.iov_len) {
    errno = ENOTSUP;
    return false;
  }
  memset(bytes, 0, sizeof bytes);
  memcpy(bytes, thread.xsave, needed);
  return ptrace_raw(PTRACE_SETREGSET, tid, kNtX86Xstate, &io) == 0;
}

bool set_mask(pid_t tid, u64 mask) { return ptrace_raw(PTRACE_SETSIGMASK, tid, 8, &mask) == 0; }
bool get_mask(pid_t tid, u64* mask) { return ptrace_raw(PTRACE_GETSIGMASK, tid, 8, mask) == 0; }

namespace {

// A restartable sequence (rseq(2)) that is interrupted begins anew. The kernel sees to that when the thread goes on
// where it was, not when it is given other registers meanwhile.
void leave_sequence(pid_t tid, image::Thread* thread) {
  struct {
    u32 version, flags;
    u64 start, bytes, abort;
  } sequence{};
  constexpr u64 kSequenceAt = 8;  // struct rseq, rseq_cs
  u64 at = 0;
  if (read_memory(tid, thread->rseq + kSequenceAt, &at, sizeof at) && at != 0 &&
      read_memory(tid, at, &sequence, sizeof sequence) && thread->regs.rip - sequence.start < sequence.bytes)
    thread->regs.rip = sequence.abort;
}

}  // namespace

bool capture_thread(pid_t tid, image::Thread* thread) {
  if (!get_registers(tid, &thread->regs)) return false;
  iovec io{thread->xsave, sizeof thread->xsave};
  if (ptrace_raw(PTRACE_GETREGSET, tid, kNtX86Xstate, &io) != 0) return false;
  thread->xsave_bytes = static_cast<u32>(io.iov_len);
  if (!get_mask(tid, &thread->sigmask)) return false;
  __ptrace_rseq_configuration rseq{};
  if (ptrace_raw(PTRACE_GET_RSEQ_CONFIGURATION, tid, sizeof rseq, &rseq) > 0) {
    thread->rseq = rseq.rseq_abi_pointer;
    thread->rseq_bytes = rseq.rseq_abi_size;
    thread->rseq_signature = rseq.signature;
    leave_sequence(tid, thread);
  }
  void* head = nullptr;
  size_t bytes = 0;
  if (syscall(SYS_get_robust_list, tid, &head, &bytes) == 0) {
    thread->robust_list = reinterpret_cast<u64>(head);
    thread->robust_bytes = bytes;
  }
  const std::string name = read_kernel_file(proc_file(tid, "comm")).value_or("");
  memcpy(thread->name, name.data(), std::min(name.find_last_not_of('\n') + 1, sizeof thread->name - 1));
  const Scheduling scheduling = scheduling_of(tid);
  thread->nice = static_cast<std::int16_t>(scheduling.nice);
  thread->policy = static_cast<u16>(scheduling.policy);
  return true;
}

namespace {

void back_up_to_call(user_regs_struct* regs) {
  regs->rax = regs->orig_rax;
  regs->rip -= 2;
}

}  // namespace

bool in_engine(const user_regs_struct& regs) { return regs.rip >= kEngineBase && regs.rip < kEngineEnd; }

namespace {

constexpr u16 kSyscall = 0x050f;

}  // namespace

void enter_prepared_restart(pid_t pid, user_regs_struct* regs) {
  u16 code = 0;
  if (regs->rax != SYS_restart_syscall || !read_memory(pid, regs->rip, &code, sizeof code) || code != kSyscall) return;
  regs->orig_rax = SYS_restart_syscall;
  regs->rax = static_cast<u64>(kRestartBlock);
  regs->rip += sizeof code;
}

void normalise_restart(pid_t pid, image::Thread* thread, bool signal_pending) {
  user_regs_struct& regs = thread->regs;
  const long result = static_cast<long>(regs.rax);
  if (thread->done_bytes == 0) thread->cut_short = wire::CutShort::no;
  if (static_cast<long>(regs.orig_rax) >= 0) {
    if (result == -512) thread->cut_short = wire::CutShort::restart;
    if (result == -514 || result == -516 || (result == -EINTR && !signal_pending))
      thread->cut_short = wire::CutShort::eintr;
    if (result == -512 || result == -513 || result == -514) {
      back_up_to_call(&regs);
    } else if (result == -516) {
      // The restart block is in this kernel. A sleep can be finished by the thread that stays (the deputy); other calls
      // start again.
      const u64 number = interrupted_call(pid, regs);
      if (number == SYS_nanosleep || number == SYS_clock_nanosleep) {
        thread->restart_at_home = 1;
        regs.rax = SYS_restart_syscall;
        regs.rip -= 2;
      } else {
        regs.orig_rax = number;
        back_up_to_call(&regs);
      }
    } else if (result == -EINTR && !signal_pending) {
      back_up_to_call(&regs);  // epoll_wait, sigtimedwait and the like: only the freeze interrupted them
    }
  }
  regs.orig_rax = ~0ull;
}

namespace {

bool is_nonblocking(pid_t pid, u64 fd) {
  const std::string info = read_file(fmt::format("/proc/{}/fdinfo/{}", pid, fd));
  const auto at = info.find("flags:");
  return at == std::string::npos || (strtoull(info.c_str() + at + 6, nullptr, 8) & O_NONBLOCK) != 0;
}

bool is_stream(pid_t pid, u64 fd) {
  const Fd socket = fd_of(pid, fd);
  int type = 0;
  socklen_t length = sizeof type;
  return getsockopt(socket.get(), SOL_SOCKET, SO_TYPE, &type, &length) == 0 && type == SOCK_STREAM;
}

}  // namespace

bool transfers_all(u64 nr, const u64 args[6]) {
  constexpr u64 kOthers = MSG_PEEK | MSG_DONTWAIT | MSG_OOB | MSG_TRUNC | MSG_ERRQUEUE;
  if (nr == SYS_recvfrom) return (args[3] & (MSG_WAITALL | kOthers)) == MSG_WAITALL;
  return nr == SYS_write || nr == SYS_sendto;
}

void cut_write(pid_t pid, u64 finish_write, image::Thread* thread) {
  user_regs_struct& r = thread->regs;
  const bool resumed = r.rip == finish_write || r.rip == finish_write + 2;
  FinishFrame finish{};
  if (resumed && !read_memory(pid, r.rsp, &finish, sizeof finish)) return;
  // A call that the kernel has just rewound keeps its number in orig_rax, but rax is no result.
  const bool in_call = static_cast<long>(r.orig_rax) >= 0 && r.rcx != r.rip + 2;
  const bool has_begun = r.rip != finish_write;
  const u64 args[6] = {r.rdi, r.rsi, r.rdx, r.r10, r.r8, r.r9};
  const i64 result = static_cast<i64>(r.rax);
  if (in_call && transfers_all(r.orig_rax, args) && result > 0 && static_cast<u64>(result) < r.rdx &&
      !is_nonblocking(pid, r.rdi) && (r.orig_rax != SYS_recvfrom || is_stream(pid, r.rdi))) {
    thread->done_bytes = static_cast<u64>(result);
    r.rax = static_cast<u64>(-512L);
  }
  if (!resumed) return;
  thread->done_bytes += finish.done_bytes;
  r.rsi = finish.rsi;
  r.rdx = finish.rdx;
  r.rsp = finish.rsp;
  r.rip = finish.rip;
  if (!has_begun) {
    r.rip -= 2;
    thread->cut_short = wire::CutShort::restart;
  } else if (static_cast<long>(r.rax) != -512) {  // it is done
    r.rax = result > 0 ? thread->done_bytes + static_cast<u64>(result) : thread->done_bytes;
    r.orig_rax = ~0ull;
    thread->done_bytes = 0;
  }
}

bool generates_bytes(const struct stat& file) {
  constexpr std::array<u32, 4> kZeroFullRandomUrandom{5, 7, 8, 9};
  return S_ISCHR(file.st_mode) && major(file.st_rdev) == 1 &&
         std::ranges::count(kZeroFullRandomUrandom, minor(file.st_rdev)) != 0;
}

namespace {

// Returns 0 for a call that is no read.
u64 bytes_to_read(pid_t tid, const user_regs_struct& r) {
  if (r.orig_rax == SYS_read || r.orig_rax == SYS_pread64) return r.rdx;
  if ((r.orig_rax != SYS_readv && r.orig_rax != SYS_preadv && r.orig_rax != SYS_preadv2) || r.rdx > IOV_MAX) return 0;
  std::vector<iovec> parts(r.rdx);
  if (!read_memory(tid, r.rsi, parts.data(), parts.size() * sizeof(iovec))) return 0;
  return std::ranges::fold_left(parts | std::views::transform(&iovec::iov_len), u64{0}, std::plus());
}

}  // namespace

void repeat_cut_generation(pid_t tid, bool has_descriptors) {
  user_regs_struct r{};
  if (!get_registers(tid, &r) || r.rcx != r.rip || static_cast<i64>(r.rax) <= 0) return;
  const bool reads = r.orig_rax != SYS_getrandom;
  if (r.rax >= (!reads ? r.rsi : has_descriptors ? bytes_to_read(tid, r) : 0)) return;
  if (struct stat file{};
      reads &&
      (stat(fmt::format("/proc/{}/fd/{}", tid, static_cast<u32>(r.rdi)).c_str(), &file) != 0 || !generates_bytes(file)))
    return;
  rewind_call(&r);
  set_registers(tid, r);
}

bool finish_write_here(pid_t pid, u64 finish_write, const image::Thread& thread, user_regs_struct* here) {
  const user_regs_struct& r = thread.regs;
  const u64 at = finish_frame_at(r.rsp);
  const FinishFrame finish{thread.done_bytes, r.rip + 2, r.rsi, r.rdx, r.rsp};
  if (!write_memory(pid, at, &finish, sizeof finish)) return false;
  *here = r;
  here->rsi += thread.done_bytes;
  here->rdx -= thread.done_bytes;
  here->rsp = at;
  here->rip = finish_write;
  return true;
}

bool prepare_injection(pid_t tid, u64 gadget, long nr, std::span<const u64> args, u64 rsp) {
  user_regs_struct regs{};
  if (!get_registers(tid, &regs)) return false;
  u64 a[6] = {};
  std::copy(args.begin(), args.end(), a);
  regs.rip = gadget;
  regs.rax = static_cast<u64>(nr);
  regs.orig_rax = ~0ull;
  regs.rdi = a[0];
  regs.rsi = a[1];
  regs.rdx = a[2];
  regs.r10 = a[3];
  regs.r8 = a[4];
  regs.r9 = a[5];
  if (rsp != 0) regs.rsp = rsp;
  return set_registers(tid, regs);
}

long run_injection(pid_t tid, bool delivers_stop) {
  for (int syscall_stops = 0, delivered = 0; syscall_stops < 2;) {
    if (ptrace(PTRACE_SYSCALL, tid, 0, delivered) != 0) return -ESRCH;
    const int status = wait_stop(tid);
    if (status < 0) return -ESRCH;
    if (WSTOPSIG(status) == (SIGTRAP | 0x80)) ++syscall_stops;
    // Anything else (a group stop passing by) is passed over: all signals but SIGKILL and SIGSTOP are blocked.
    delivered = delivers_stop && status >> 8 == SIGSTOP ? SIGSTOP : 0;
  }
  user_regs_struct regs{};
  if (!get_registers(tid, &regs)) return -ESRCH;
  return static_cast<long>(regs.rax);
}

long inject_syscall(pid_t tid, u64 gadget, long nr, std::span<const u64> args) {
  return prepare_injection(tid, gadget, nr, args, 0) ? run_injection(tid) : -ESRCH;
}

void step_out_of_vdso(pid_t tid, std::span<const u8> auxv) {
  static const u64 bytes = [] {
    for (const MapsLine& line : read_maps(getpid()))
      if (line.path == "[vdso]") return line.end - line.start;
    return u64{0x2000};
  }();
  u64 start = 0;
  for (size_t at = 0; at + 16 <= auxv.size(); at += 16) {
    u64 entry[2];
    memcpy(entry, auxv.data() + at, sizeof entry);
    if (entry[0] == AT_SYSINFO_EHDR) start = entry[1];
  }
  user_regs_struct regs{};
  const auto is_inside = [&] {
    u16 next = 0;
    return get_registers(tid, &regs) && static_cast<long>(regs.orig_rax) < 0 && regs.rip >= start &&
           regs.rip < start + bytes && read_memory(tid, regs.rip, &next, sizeof next) && next != kSyscall;
  };
  u64 mask = 0;
  if (start == 0 || !is_inside() || !get_mask(tid, &mask)) return;
  const Fd status(open(proc_file(tid, "status").c_str(), O_RDONLY | O_CLOEXEC));
  const auto masks = read_masks(status.get());
  constexpr u64 kTrap = 1ull << (SIGTRAP - 1), kFaults = 1ull << (SIGSEGV - 1) | 1ull << (SIGBUS - 1);
  if (masks && (masks->ignored & kTrap) != 0) return;  // a forced one would take that away
  set_mask(tid, ~(kTrap | kFaults));                   // the same of one that finds itself blocked
  constexpr int kMostSteps = 10'000;                   // whoever sets the clock keeps it there for a moment
  int pass = 0;                                        // SIGSTOP is not to be blocked
  for (int i = 0; i < kMostSteps && is_inside(); ++i) {
    if (ptrace(PTRACE_SINGLESTEP, tid, 0, pass) != 0) return;
    const int stop = wait_stop(tid);
    if (stop < 0) return;
    if (WSTOPSIG(stop) == SIGSEGV || WSTOPSIG(stop) == SIGBUS) break;  // it faults again when it goes on
    pass = WSTOPSIG(stop) == SIGSTOP && (stop >> 16) == 0 ? SIGSTOP : 0;
  }
  // Were we killed now, its next instruction would still be a step, and SIGTRAP its end. It stops again before that.
  if (ptrace(PTRACE_INTERRUPT, tid, 0, 0) == 0 && ptrace(PTRACE_CONT, tid, 0, pass) == 0) wait_stop(tid);
  set_mask(tid, mask);
}

bool run_until_trap(pid_t tid, u64 entry, u64 rdi, u64 rsi, const std::function<void()>& while_running) {
  user_regs_struct regs{};
  if (!get_registers(tid, &regs)) return false;
  regs.rip = entry;
  regs.rdi = rdi;
  regs.rsi = rsi;
  regs.rsp = kWorkStackTop - 64 - 8;
  regs.orig_rax = ~0ull;
  regs.eflags &= ~0x500ull;  // TF and DF
  if (!set_registers(tid, regs)) return false;
  // SIGTRAP stays unblocked: a forced signal that finds itself blocked resets the program's action for it.
  if (!set_mask(tid, ~(1ull << (SIGTRAP - 1)))) return false;
  if (ptrace(PTRACE_CONT, tid, 0, 0) != 0) return false;
  if (while_running) while_running();
  for (;;) {
    const int status = wait_stop(tid);
    if (status < 0) return false;
    if (WSTOPSIG(status) == SIGTRAP && (status >> 16) == 0) return true;
    if (WSTOPSIG(status) == SIGSEGV || WSTOPSIG(status) == SIGBUS || WSTOPSIG(status) == SIGILL) return false;
    if (ptrace(PTRACE_CONT, tid, 0, 0) != 0) return false;
  }
}

long run_batch(pid_t tid, const EngineHead& head, std::span<BatchOp> ops, size_t* failed,
               const std::function<void()>& while_running) {
  size_t done = 0;
  while (done < ops.size()) {
    const size_t count = std::min<size_t>(ops.size() - done, kWorkOpsMax);
    const std::span<BatchOp> part = ops.subspan(done, count);
    for (BatchOp& op : part) op.ret = -ECANCELED;
    if (!write_memory(tid, kWorkOps, part.data(), part.size_bytes())) return -ESRCH;
    if (!run_until_trap(tid, head.batch_entry, kWorkOps, count, while_running)) return -ESRCH;
    if (!read_memory(tid, kWorkOps, part.data(), part.size_bytes())) return -ESRCH;
    for (size_t i = 0; i < part.size(); ++i) {
      const bool error = part[i].ret < 0 && part[i].ret > -4096;
      if (error && part[i].may_fail == 0) {
        if (failed != nullptr) *failed = done + i;
        return part[i].ret;
      }
    }
    done += count;
  }
  return 0;
}

void ignore_sigtrap_again(pid_t tid, const EngineHead& head, const wire::KernelSigaction& action) {
  constexpr u64 kIgnore = 1;
  if (action.handler != kIgnore || !write_memory(tid, kWorkData, &action, sizeof action)) return;
  const u64 args[] = {SIGTRAP, kWorkData, 0, 8};
  set_mask(tid, ~0ull);
  inject_syscall(tid, head.gadget, SYS_rt_sigaction, args);
}

bool read_memory(pid_t pid, u64 from, void* to, u64 bytes) {
  const iovec remote{reinterpret_cast<void*>(from), bytes};
  return read_memory(pid, {&remote, 1}, {static_cast<u8*>(to), bytes});
}

bool read_memory(pid_t pid, std::span<const iovec> from, std::span<u8> to) {
  const iovec local{to.data(), to.size()};
  return process_vm_readv(pid, &local, 1, from.data(), from.size(), 0) == std::ssize(to);
}

static std::shared_mutex memory_writes;

void await_memory_writes() { const std::lock_guard lock(memory_writes); }

bool write_memory(pid_t pid, u64 to, const void* from, u64 bytes) {
  const iovec remote{reinterpret_cast<void*>(to), bytes};
  return write_memory(pid, {&remote, 1}, {static_cast<const char*>(from), bytes});
}

bool write_memory(pid_t pid, std::span<const iovec> to, std::string_view from) {
  const std::shared_lock lock(memory_writes);
  const iovec local{const_cast<char*>(from.data()), from.size()};
  return process_vm_writev(pid, &local, 1, to.data(), to.size(), 0) == std::ssize(from);
}

Fd fd_of(pid_t pid, u64 fd) {
  const auto copy_from = [fd](pid_t task, int flags) {
    const Fd handle(static_cast<int>(syscall(SYS_pidfd_open, task, flags)));
    return Fd(static_cast<int>(syscall(SYS_pidfd_getfd, handle.get(), static_cast<int>(fd), 0)));
  };
  Fd copy = copy_from(pid, 0);
  if (copy || errno != ESRCH) return copy;
  // The descriptors cannot be reached through a first thread that has ended.
  constexpr int kOfThread = O_EXCL;  // This is PIDFD_THREAD, from Linux 6.9.
  const pid_t living = read_stat(pid).value_or(ProcStat()).living_tid;
  return copy_from(living != 0 ? living : pid, kOfThread);
}

EngineHead load_engine_head(const std::string& engine_path) {
  const int fd = open(engine_path.c_str(), O_RDONLY | O_CLOEXEC);
  EngineHead head{};
  const bool ok = fd >= 0 && pread(fd, &head, sizeof head, kEngineHeadAddress - kEngineBase) == sizeof head;
  if (fd >= 0) close(fd);
  if (!ok || head.magic != kEngineHeadMagic) {
    throw std::runtime_error(fmt::format("{} is not the omig engine: reinstall omig", engine_path));
  }
  return head;
}

std::vector<image::Pending> peek_pending(pid_t tid, i32 home_tid, bool shared) {
  std::vector<image::Pending> result;
  for (u64 offset = 0;; ++offset) {
    struct {
      u64 offset;
      u32 flags;
      i32 count;
    } args{offset, shared ? 1u : 0u, 1};
    siginfo_t info{};
    if (syscall(SYS_ptrace, PTRACE_PEEKSIGINFO, tid, &args, &info) != 1) return result;
    image::Pending pending;
    pending.tid = shared ? 0 : home_tid;
    memcpy(pending.siginfo, &info, sizeof info);
    result.push_back(pending);
  }
}

std::vector<u8> make_signal_frame(const image::Thread& thread, u64 at, bool is_converted) {
  const auto [features, needed] = image::shape_in_frame(thread.xsave, thread.xsave_bytes);
  const u32 size = is_converted ? thread.xsave_bytes : needed;
  std::vector<u8> bytes(kFrameFpstateOffset + size + 64);
  SignalFrame frame;
  const user_regs_struct& r = thread.regs;
  frame.altstack_sp = thread.altstack_sp;
  frame.altstack_flags = thread.altstack_flags;
  frame.altstack_bytes = thread.altstack_bytes;
  frame.r8 = r.r8, frame.r9 = r.r9, frame.r10 = r.r10, frame.r11 = r.r11;
  frame.r12 = r.r12, frame.r13 = r.r13, frame.r14 = r.r14, frame.r15 = r.r15;
  frame.rdi = r.rdi, frame.rsi = r.rsi, frame.rbp = r.rbp, frame.rbx = r.rbx;
  frame.rdx = r.rdx, frame.rax = r.rax, frame.rcx = r.rcx, frame.rsp = r.rsp;
  frame.rip = r.rip, frame.rflags = r.eflags;
  frame.cs = static_cast<u16>(r.cs);
  frame.ss = static_cast<u16>(r.ss);
  frame.sigmask = thread.sigmask;
  frame.fpstate = at + kFrameFpstateOffset;
  memcpy(bytes.data(), &frame, sizeof frame);
  // The software bytes at 464 of the XSAVE image tell rt_sigreturn its size and features (kernel.md 2).
  u8* x = bytes.data() + kFrameFpstateOffset;
  memcpy(x, thread.xsave, size);
  const u32 magic1 = 0x46505853, magic2 = 0x46505845, extended = size + 4;
  memcpy(x + 464, &magic1, 4);
  memcpy(x + 468, &extended, 4);
  memcpy(x + 472, &features, 8);
  memcpy(x + 480, &size, 4);
  memcpy(x + size, &magic2, 4);
  return bytes;
}

}  // namespace omig::host
