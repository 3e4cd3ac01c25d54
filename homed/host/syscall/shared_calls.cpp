// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/shared_calls.h"

#include <linux/futex.h>
#include <sched.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>

#include "homed/host/coherence/borrowing.h"
#include "homed/host/coherence/robust_words.h"
#include "homed/host/shared/direct_calls.h"
#include "homed/host/shared/replicas.h"
#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/remote_mmap.h"
#include "homed/host/syscall/sharing_guards.h"

namespace omig::host {
namespace {

using syscalls::Restart;
using syscalls::ShapeKind;

Verdict needs_home(const Request& request) {
  return Verdict::go_home("it uses shared memory in " + std::string(request.row.name));
}

// The deputy's thread has the guest thread's id, so priority inheritance works at home too.
syscalls::Row futex_row(const RemoteMemory& remote, syscalls::Row row, const seccomp_data& call) {
  const FutexCommand futex(call.args[1]);
  constexpr u64 kRobustUnlock = 0x200;  // FUTEX_ROBUST_UNLOCK also clears a pointer in private memory.
  if (!remote.touches(call.args[0], 1) || futex.requeues_to_lock() || (call.args[1] & kRobustUnlock) != 0 ||
      (futex.has_second_word() && !remote.touches(call.args[4], 1)))
    return row;
  row.route = syscalls::Route::home;
  row.restart = Restart::never;
  if (!futex.has_timeout()) return row;
  row.restart = call.args[3] == 0 || futex.locks() ? Restart::restartable : Restart::block;
  if (!remote.touches(call.args[3], sizeof(timespec))) row.args[3] = {ShapeKind::in, 0, sizeof(timespec)};
  return row;
}

// Home's mappings change first, so that whoever hears of this call finds them as it has left them.
Verdict change_mapping(Request& request) {
  RemoteMemory& remote = request.guest().remote;
  const u32 nr = request.row.nr;
  const u64 start = request.args[0];
  const u64 bytes = page_up(request.args[1]);
  const bool is_valid = start % kPageSize == 0 && bytes <= kEndOfAddresses - start;
  if (!is_valid || (nr != SYS_munmap && !remote.covers(start, bytes))) return needs_home(request);
  if (!request.may_block) return Verdict::needs_worker();
  if (nr == SYS_msync) return Verdict::answer(request.home.call(nr, {start, bytes, request.args[2]}));
  if (const auto& replicas = request.guest().replicas) {
    if (nr == SYS_munmap) replicas->remove_views(Range(start, start + bytes));
    // The blocks of a watched view would outlast the guest's own stores.
    if (nr == SYS_mprotect && (request.args[2] & PROT_WRITE) != 0) replicas->end_watches();
  }
  for (const RemoteMemory::Extent& part : remote.parts_of(start, bytes)) {
    if (request.home.call(nr, {part.start, part.end - part.start, request.args[2]}) != 0) return needs_home(request);
    if (nr == SYS_munmap) remote.remove(part);
  }
  return Verdict::run_here();
}

bool is_unused(const Request& request, const PointerArgument& pointer) {
  const FutexCommand futex(request.args[1]);
  switch (request.row.nr) {
    case SYS_futex:
      return (pointer.address == 3 && !futex.has_timeout()) || (pointer.address == 4 && !futex.has_second_word());
    case SYS_mmap: return (request.args[3] & MAP_FIXED) == 0;
    case SYS_mremap: return pointer.address == 4 && (request.args[3] & MREMAP_FIXED) == 0;
    default: return false;
  }
}

bool local_call_points_to_remote(const Request& request) {
  const RemoteMemory& remote = request.guest().remote;
  if (request.row.nr == SYS_sigaltstack) {
    const stack_t stack = request.read<stack_t>(request.args[0]).value_or(stack_t{});
    return remote.touches(reinterpret_cast<u64>(stack.ss_sp), stack.ss_size) || remote.touches(request.args[1], 1);
  }
  if (request.row.name == "futex_waitv" || request.row.name == "futex_requeue") return !remote.is_empty();
  if (request.row.nr == SYS_madvise || request.row.nr == SYS_mbind)
    return remote.touches(request.args[0], request.args[1]);
  return std::ranges::any_of(pointers_of_local_calls(), [&](const PointerArgument& pointer) {
    const u64 bytes = pointer.length != 0 ? request.args.at(pointer.length) : 0;
    return pointer.nr == request.row.nr && !is_unused(request, pointer) &&
           remote.touches(request.args.at(pointer.address), std::max<u64>(bytes, 1));
  });
}

// Caches and handlers may have had an effect by the time they reach a buffer, so those are looked at first.
bool shapes_point_to_remote(const Request& request) {
  const RemoteMemory& remote = request.guest().remote;
  for (size_t i = 0; i < request.args.size(); ++i) {
    const syscalls::Shape& shape = request.row.args.at(i);
    if (shape.kind == ShapeKind::value || shape.kind == ShapeKind::fd || shape.kind == ShapeKind::special) continue;
    const bool has_length = shape.kind == ShapeKind::in_len || shape.kind == ShapeKind::out_len;
    const u64 bytes = has_length ? request.args.at(shape.len_arg) : 1;
    if (remote.touches(request.args.at(i), bytes)) return true;
    if (shape.kind != ShapeKind::iov_out || i != 1) continue;
    for (const iovec& buffer : buffers_of(request))
      if (remote.touches(reinterpret_cast<u64>(buffer.iov_base), buffer.iov_len)) return true;
  }
  return false;
}

// The guest's kernel stops at the first remote entry of a robust list, and would miss private mutexes behind it.
std::optional<Verdict> before_end_of_thread(Request& request) {
  GuestThread& thread = request.thread;
  if (thread.robust_words[0] == 0) return std::nullopt;
  if (!request.may_block) return Verdict::needs_worker();
  follow_robust_words(thread);
  if (thread.robust_words[0] == 0 || request.row.nr != SYS_exit) return std::nullopt;
  return Verdict::go_home("a thread ends while it holds a robust mutex");
}

void note_bus_action(const Request& request) {
  if (request.int_arg(0) != SIGBUS || request.args[1] == 0 || request.args[3] != sizeof(u64)) return;
  if (const auto action = request.read<wire::KernelSigaction>(request.args[1]))
    request.guest().remote.set_bus_action(*action);
}

}  // namespace

syscalls::Row row_for_remote_memory(const Guest& guest, const syscalls::Row& row, const seccomp_data& call) {
  if (!guest.remote.is_on()) return row;
  if (row.nr == SYS_futex) return futex_row(guest.remote, row, call);
  syscalls::Row changed = row;
  if (transfers_plain_buffer(row.nr) && guest.remote.covers(call.args[1], call.args[2])) {
    changed.args[1] = {};
    changed.handler = syscalls::Handler::none;
    changed.cached = syscalls::Cached::no;
    changed.effect = syscalls::Effect::some;
  }
  return changed;
}

std::optional<Verdict> guard_remote_memory(Request& request) {
  const u32 nr = request.row.nr;
  if (request.guest().borrowed.is_on())
    if (std::optional<Verdict> verdict = guard_borrowed_pages(request)) return verdict;
  if (nr == SYS_futex && request.row.route == syscalls::Route::home) return Verdict::forward();
  if (nr == SYS_shmat) return attach_segment(request);
  if (nr == SYS_shmdt) return detach_segment(request);
  if (nr == SYS_exit || nr == SYS_exit_group) return before_end_of_thread(request);
  if ((nr == SYS_munmap || nr == SYS_mprotect || nr == SYS_msync) &&
      request.guest().remote.touches(request.args[0], request.args[1]))
    return change_mapping(request);
  if (local_call_points_to_remote(request) || shapes_point_to_remote(request)) return needs_home(request);
  if (nr == SYS_mmap && (request.args[3] & MAP_ANONYMOUS) == 0 && request.int_arg(4) == kRemoteMmapFd.value)
    return Verdict::go_home("it maps its standard error");
  if (nr == SYS_rt_sigaction) note_bus_action(request);
  if (nr == SYS_sched_yield) request.guest().remote.note_yield();
  if (syscalls::notified(nr, request.args.data())) return std::nullopt;
  request.thread.restart.waits_here = is_futex_wait(nr, request.args);
  return Verdict::run_here();
}

// Only a call that neither tells nor learns anything leaves them. A program that yields or sleeps expects a change.
void drop_replicas_after(const Request& request, bool was_at_home) {
  using syscalls::Cached;
  constexpr std::array<u32, 4> kOwnAffairs{SYS_clock_gettime, SYS_getrusage, SYS_times, SYS_rt_sigaction};
  const auto& replicas = request.guest().replicas;
  if (!replicas) return;
  const syscalls::Row& row = request.row;
  const bool is_silent = row.route == syscalls::Route::local || row.cached == Cached::identity ||
                         row.nr == SYS_madvise || (row.nr == SYS_mmap && (request.args[3] & MAP_ANONYMOUS) != 0) ||
                         std::ranges::count(kOwnAffairs, row.nr) != 0;
  if (was_at_home || !is_silent || row.nr == SYS_sched_yield) replicas->drop();
}

std::unique_lock<std::mutex> share_remote_mappings(Guest& guest, Birth* birth) {
  std::unique_lock growing(guest.remote.growing);
  birth->shared_views = guest.replicas ? guest.replicas->share_views() : guest.remote.shared_views.load();
  return growing;
}

bool take_traced_call(GuestThread& thread, user_regs_struct regs) {
  const std::array<u64, 6> args = arguments_of(regs);
  const auto is_remote = [&](u64 address) { return thread.guest->remote.touches(address, 1); };
  const bool is_clone = regs.orig_rax == SYS_clone;
  if ((!is_clone && regs.orig_rax != SYS_rt_sigtimedwait) || thread.trace.birth) return false;
  // These are the stack and the two places for the child's id, or the set, the siginfo and the timeout.
  const bool sets_child_id = (args[0] & (CLONE_CHILD_SETTID | CLONE_CHILD_CLEARTID)) != 0;
  if (is_clone ? !is_remote(args[1] - 1) && !((args[0] & CLONE_PARENT_SETTID) != 0 && is_remote(args[2])) &&
                     !(sets_child_id && is_remote(args[3]))
               : std::ranges::none_of(std::span(args).first(3), is_remote))
    return false;
  rewind_call(&regs);
  if (set_registers(thread.tid, regs)) execute_at_home(thread, "it passes shared memory to a system call");
  return true;
}

bool GuardedMemory::is_here(GuestAddr address, u64 bytes) {
  const bool is_remote = remote_.touches(address.value, bytes);
  needs_remote_ = needs_remote_ || is_remote;
  return !is_remote;
}

Verdict GuardedMemory::review(Verdict verdict, const std::vector<syscalls::Prepared::Piece>* outputs) {
  using Kind = Verdict::Kind;
  if (!remote_.is_on() ||
      (verdict.kind != Kind::forward && verdict.kind != Kind::answer && verdict.kind != Kind::run_here))
    return verdict;
  if (outputs != nullptr)
    for (const syscalls::Prepared::Piece& piece : *outputs) is_here(piece.target.to, piece.target.bytes);
  return needs_remote_ ? Verdict::go_home("it passes shared memory to a system call") : verdict;
}

}  // namespace omig::host
