// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/handlers.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/memory/advice.h"
#include "homed/host/platform/adaptation.h"
#include "homed/host/platform/guard_regions.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/counters_calls.h"
#include "homed/host/syscall/shared_calls.h"
#include "homed/host/syscall/sharing_guards.h"

namespace omig::host {
namespace {

// Only home's kernel has this kind of call. After one refusal of a guard region, glibc does without them.
Verdict without_kernel(const Request& request) {
  if (request.row.nr == SYS_madvise && static_cast<u32>(request.args[2]) == kMadvGuardInstall) {
    if (!request.may_block) return Verdict::needs_worker();
    const FileCatalogue files = request.guest().files.with_catalogue([](const FileCatalogue& all) { return all; });
    if (is_glibcs_own_madvise(request.thread.tid, files)) return Verdict::answer(-EINVAL);
  }
  return Verdict::go_home("the visited kernel lacks this kind of " + std::string(request.row.name));
}

// The event loop takes no steps at home. Threads that map one descriptor fill one copy, so they take turns.
std::optional<NumberLocks::Range> numbers_to_lock(const Request& request) {
  const auto number = [&](size_t argument) { return static_cast<u32>(request.args.at(argument)); };
  switch (request.row.nr) {
    case SYS_close: return {{number(0), number(0), true}};
    case SYS_close_range: return {{number(0), number(1), true}};
    case SYS_dup2:
    case SYS_dup3: return {{number(1), number(1), true}};
    case SYS_mmap:
      if (!request.may_block || (request.args[3] & MAP_ANONYMOUS) != 0) return std::nullopt;
      return {{number(4), number(4), true}};
    default:
      if (!request.may_block || request.row.args[0].kind != syscalls::ShapeKind::fd) return std::nullopt;
      return {{number(0), number(0)}};
  }
}

}  // namespace

Handlers handlers_of(syscalls::Handler handler) {
  using syscalls::Handler;
  switch (handler) {
    case Handler::none: return {};
    case Handler::arch_prctl: return {handlers::arch_prctl};
    case Handler::child_usage: return {nullptr, handlers::after_wait};
    case Handler::close_range: return {handlers::close_range};
    case Handler::cpu_clock: return {handlers::cpu_clock};
    case Handler::credentials: return {handlers::change_user};
    case Handler::descriptor: return {nullptr, handlers::after_descriptor};
    case Handler::directory: return {nullptr, handlers::hide_engine_entries};
    case Handler::exec: return {handlers::exec};
    case Handler::exit: return {handlers::exit_thread};
    case Handler::exit_group: return {handlers::exit_group};
    case Handler::flock: return {nullptr, retry_lock_of_counters};
    case Handler::kill: return {handlers::kill};
    case Handler::landlock: return {handlers::restrict_self};
    case Handler::limit: return {handlers::limit, handlers::after_limit};
    case Handler::madvise: return {handlers::madvise};
    case Handler::mbind: return {handlers::mbind};
    case Handler::membarrier: return {handlers::membarrier};
    case Handler::mmap: return {handlers::mmap};
    // Where a file at home must be brought up to date, guard_segments has sent the process there.
    case Handler::msync: return {[](Request&) { return Verdict::run_here(); }};
    case Handler::open: return {handlers::open, handlers::after_open};
    case Handler::open_other: return {handlers::open, handlers::after_open};
    case Handler::pkey_alloc: return {handlers::pkey_alloc};
    case Handler::prctl: return {handlers::prctl};
    case Handler::read: return {nullptr, handlers::read_the_rest};
    case Handler::restart: return {handlers::restart};
    case Handler::rusage: return {handlers::thread_usage, handlers::after_rusage};
    case Handler::sigaction: return {handlers::sigaction};
    case Handler::signalfd: return {nullptr, handlers::after_signalfd};
    case Handler::sleep: return {handlers::sleep};
    case Handler::timer: return {handlers::timer};
    case Handler::times: return {handlers::times, handlers::after_times};
    case Handler::write: return {handlers::write_in_pieces};
  }
  return {};
}

void resume_behind_call(GuestThread& thread, const char* reason_to_go_home) {
  run_on_tracer(thread, [&] {
    if (user_regs_struct regs{}; reason_to_go_home != nullptr && get_registers(thread.tid, &regs)) {
      rewind_call(&regs);
      if (set_registers(thread.tid, regs)) execute_at_home(thread, reason_to_go_home);
      return;
    }
    thread.interrupt();  // The stop may also have been for a freeze, or for job control.
    thread.resume();
  });
}

Verdict dispatch(Request& request) {
  if (request.guest().files.gaps().may_be_uncovered_by(request.row.nr, request.args))
    return Verdict::go_home("it discards or moves pages of a file that only its home has");
  if (const RemoteMemory& remote = request.guest().remote;
      remote.is_on() || remote.filter().traps(request.row.nr, request.args))
    if (std::optional<Verdict> verdict = guard_remote_memory(request)) return *verdict;
  switch (request.row.route) {
    case syscalls::Route::come_home: return Verdict::go_home("it needs " + std::string(request.row.name));
    case syscalls::Route::absent: return Verdict::answer(-ENOSYS);
    case syscalls::Route::local: return Verdict::run_here();
    default: break;
  }
  if (const auto unlike = request.guest().context.facts.adaptation->unlike(request.row.nr, request.args))
    return unlike->result ? Verdict::answer(*unlike->result) : without_kernel(request);
  NumberLocks::Lock numbers;
  if (const std::optional<NumberLocks::Range> range = numbers_to_lock(request))
    if (numbers = request.guest().cache.number_locks.acquire(*range, request.may_block); !numbers)
      return Verdict::needs_worker();
  if (!request.guest().files.segments().empty())
    if (Verdict verdict = handlers::guard_segments(request); verdict.kind != Verdict::Kind::forward) return verdict;
  for (const auto step : {handlers::pass_mapping_gate, guard_shared_copies, handlers::release_unmapped_files,
                          handlers::use_proc_file, cached::before_call})
    if (Verdict verdict = step(request); verdict.kind != Verdict::Kind::forward) return verdict;
  const auto before = handlers_of(request.row.handler).before;
  return before != nullptr ? before(request) : Verdict::forward();
}

}  // namespace omig::host
