// SPDX-License-Identifier: Apache-2.0
// Calls that end or replace a process, or change what both kernels know about it.
#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

#include <climits>

#include "homed/host/process/process_table.h"
#include "homed/host/signal/signal_relay.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/guest_page.h"
#include "homed/host/syscall/handlers.h"
#include "homed/host/syscall/page_buffer.h"
#include "homed/host/syscall/protected_calls.h"

namespace omig::host::handlers {
namespace {

// Appends the strings of a NULL-terminated list, each with its NUL. Returns false if they cannot be read. What no
// kernel takes is cut just behind the limit, so that home's still refuses it.
bool append_list(const Request& request, u64 list, u32* count, std::string* strings) {
  constexpr size_t kMostBytes = 6U << 20;  // The kernel's own limit is a quarter of the stack.
  constexpr size_t kLongest = 128U << 10;  // MAX_ARG_STRLEN
  std::string one;
  PageBuffer pointers(request.memory), texts(request.memory);
  for (u64 at = list; at != 0 && strings->size() <= kMostBytes; at += sizeof(u64), ++*count) {
    u64 pointer = 0;
    if (!pointers.read(GuestAddr{at}, &pointer, sizeof pointer)) return false;
    if (pointer == 0) break;
    if (texts.read_string(GuestAddr{pointer}, &one, kLongest) == -EFAULT) return false;
    strings->append(one).push_back('\0');
  }
  return true;
}

// Fills `strings` with path, arguments and environment. Returns 0 or the call's error, and nothing if the lists are
// at fault. Which error comes first then depends on the kernel's version.
std::optional<long> read_exec(const Request& request, wire::Exec* exec, std::string* strings) {
  const bool at = request.row.nr == SYS_execveat;
  const std::span<const u64> args = std::span(request.args).subspan(at ? 1 : 0);
  exec->is_at = at ? 1 : 0;
  exec->dirfd = at ? request.int_arg(0) : AT_FDCWD;
  exec->at_flags = at ? static_cast<u32>(request.args[4]) : 0;
  exec->argv_null = args[1] == 0 ? 1 : 0;
  std::string path;
  const long error = request.memory.read_string(GuestAddr{args[0]}, &path, PATH_MAX);
  strings->append(path).push_back('\0');
  if (error != 0) return error;
  if (!append_list(request, args[1], &exec->argc, strings) || !append_list(request, args[2], &exec->envc, strings))
    return std::nullopt;
  // Shells look for a program by trying to execute it in each directory, and what is not there needs no preparation.
  // Older kernels refuse long lists first.
  constexpr size_t kAlwaysAllowed = 128U << 10;
  const bool may_be_too_long = strings->size() + sizeof(u64) * (exec->argc + exec->envc) >= kAlwaysAllowed;
  struct stat ignored{};
  if (path.empty() || exec->at_flags != 0 || request.path_exists || may_be_too_long) return 0;
  return request.home.stat(HomeFd{exec->dirfd}, path, &ignored);
}

// The tracer hears of the end of a first thread only when all others have ended (kernel/exit.c, delay_group_leader).
// Until then that thread has no memory and never stops, so the others are the guest.
void forget_first_thread(const std::shared_ptr<GuestThread>& thread) {
  ProcessTable& processes = thread->guest->context.processes;
  while (processes.find_thread(HostTid{thread->tid}) == thread && !has_ended(thread->tid, thread->tid))
    std::this_thread::sleep_for(std::chrono::microseconds(100));
  processes.remove(thread);
}

Verdict set_name(Request& request) {
  if (!request.may_block) return Verdict::needs_worker();
  constexpr size_t kNameBytes = sizeof(ThreadName);
  std::string name;
  if (request.memory.read_string(GuestAddr{request.args[1]}, &name, kNameBytes) == -EFAULT)
    return Verdict::answer(-EFAULT);
  name.resize(kNameBytes - 1);
  cached::set_name_at_home(request, name);
  return Verdict::run_here();
}

// The next thread must not get this one's id, by which programs name files. Returns false if the deputy must end.
bool leave_successor(const GuestThread& thread) {
  Guest& guest = *thread.guest;
  if (!thread.may_leave_deputy_idle || !guest.can_post() || !guest.deputy.can(wire::kAbleToReplaceThreads))
    return false;
  const std::optional<IdleDeputies::Making> making = guest.idle_deputies.begin_making();
  if (!making) return false;
  IdleDeputy successor{thread.shared_deputy, thread.home_tid, thread.slot, thread.first_lineage};
  successor.id_seq = thread.deputy.send(wire::kReplaceThread,
                                        thread.first_name ? bytes_of(*thread.first_name) : std::span<const u8>());
  guest.protection.note_effect();
  if (guest.idle_deputies.keep(successor)) return true;
  successor.await_id();
  return false;
}

}  // namespace

Verdict exit_thread(Request& request) {
  Guest& guest = request.guest();
  const GuestThread& thread = request.thread;
  withdraw_clock(request);
  if (!request.may_block) return Verdict::needs_worker();
  request.is_quiet = leave_successor(thread);
  if (request.is_quiet) return Verdict::run_here();
  if (thread.home_tid == guest.home_pid) {  // From now on any thread may be the last, whose deputy ends the process.
    guest.idle_deputies.close(false);
    guest.idle_deputies.end_all();
    guest.page_link.forbid();
  }
  if (guest.thread_count() == 1) guest.cache.outbox.report_errors(guest.home_pid);
  guest.note_deputy_knows();
  if (guest.thread_count() == 1) guest.account.settle_with(guest, request.home);
  request.home.tell(wire::Type::exit_thread, bytes_of(request.args[0]));
  request.home.await_end(std::chrono::seconds(1));  // Whoever joins this thread must not find it alive at home.
  Verdict verdict = Verdict::run_here();
  if (request.thread.tid == guest.pid)
    verdict.afterwards = [thread = request.thread.shared_from_this()] { forget_first_thread(thread); };
  return verdict;
}

Verdict exit_group(Request& request) {
  if (!request.may_block) return Verdict::needs_worker();
  Guest& guest = request.guest();
  guest.cache.outbox.report_errors(guest.home_pid);
  if (guest.is_of_vfork) guest.cache.drain_for_parent();
  stage_held_calls(request);
  guest.note_deputy_knows(request.thread.shared_from_this());
  raise_peak_at_home(guest, request.home, 0);
  guest.account.settle_with(guest, request.home);
  request.home.tell(wire::Type::exit_group, bytes_of(request.args[0]));
  guest.kill();
  return Verdict::ended();
}

// The new program begins at home, so signals that come from now on are left there.
Verdict exec(Request& request) {
  if (!request.may_block) return Verdict::needs_worker();
  Guest& guest = request.guest();
  wire::Exec head;
  std::string strings;
  const std::optional<long> error = read_exec(request, &head, &strings);
  if (!error) return Verdict::go_home("it executes a program with arguments that are unreadable");
  if (*error != 0) return Verdict::answer(*error);
  if (guest.timers.may_profile()) return Verdict::go_home("it executes a program that inherits its profiling timers");
  const std::lock_guard actions(guest.actions_at_home);
  guest.cache.flush(true);
  SignalLink& signals = guest.signals->link();
  if (!signals.hold_for_exec()) return Verdict::ended();
  const u64 backlog = guest.signals->queue().backlog();
  const auto masks = request.thread.masks();
  if (!masks) return Verdict::ended();
  // Pending signals survive an exec, so they must be at home by then.
  constexpr const char* kHasSignals = "it executes a program while signals are pending";
  if ((backlog | masks->pending | masks->shared_pending) != 0) return Verdict::go_home(kHasSignals);
  guest.settle_files(request.home);
  head.sigmask = masks->blocked;
  head.ignored = masks->ignored;
  head.handled = masks->caught | wire::kExecYieldsToSignals;
  std::vector<u8> body(bytes_of(head).begin(), bytes_of(head).end());
  body.insert(body.end(), strings.begin(), strings.end());
  guest.account.settle_with(guest, request.home);
  const std::optional<wire::Reply> failed = request.home.request(wire::Type::exec, body);
  if (!failed) {
    guest.on_deputy_lost();  // It is the new program now.
    return Verdict::ended();
  }
  if ((failed->flags & wire::kReplyNotRun) != 0) return Verdict::go_home(kHasSignals);
  signals.release_after_exec();
  return Verdict::answer(failed->ret);
}

// All threads of a deputy must give root up, including the one that collects signals.
Verdict change_user(Request& request) {
  const i32 real = request.int_arg(0);
  const bool for_good = real != 0 && (request.row.nr == SYS_setuid || real != -1);
  return for_good && request.guest().context.facts.home_uid == 0 ? Verdict::go_home("it gives up root")
                                                                 : Verdict::forward();
}

// The relay takes the rules first. It is then in another domain than the thread, so their signals to each other need
// a kernel that either has no scopes or has mended its second erratum.
Verdict restrict_self(Request& request) {
  constexpr u64 kGetVersion = 1, kGetErrata = 2;
  constexpr u64 kLoggingFlags = 7;  // The others would let the relay's call change the program's threads.
  constexpr long kHasScopes = 6, kSignalsWithinProcess = 2;
  Guest& guest = request.guest();
  if (!guest.can_post() || !guest.deputy.can(wire::kAbleToRestrict) || guest.protection.is_exact)
    return Verdict::go_home("it needs landlock_restrict_self");
  if (!request.may_block) return Verdict::needs_worker();
  const std::array<DeputyCall, 2> questions{
      {{SYS_landlock_create_ruleset, {0, 0, kGetVersion}}, {SYS_landlock_create_ruleset, {0, 0, kGetErrata}}}};
  const std::vector<long> answers = request.home.execute_all(questions);
  if (answers[0] >= kHasScopes && (answers[1] < 0 || (answers[1] & kSignalsWithinProcess) == 0))
    return Verdict::go_home("it needs landlock_restrict_self");
  guest.cache.names.confine();
  guest.cache.descriptors.confirm(request.home);
  guest.cache.outbox.post({wire::kPostRestrict, {request.args[0], request.args[1] & kLoggingFlags}});
  return Verdict::forward();
}

Verdict prctl(Request& request) {
  switch (request.args[0]) {
    case PR_SET_NAME: return set_name(request);
    case PR_SET_DUMPABLE:  // Only root's homed can follow a process that has turned this off.
      return request.args[1] == 0 ? Verdict::go_home("it stops being dumpable") : Verdict::forward();
    case PR_SET_THP_DISABLE:
    case PR_GET_THP_DISABLE:
    case PR_GET_TSC:
    case PR_GET_TID_ADDRESS:
    case PR_SET_VMA: return Verdict::run_here();
    case PR_SET_SECCOMP:
    case PR_SET_MM:
    case PR_SET_TSC:
    case PR_SET_FPEMU:
    case PR_SET_UNALIGN:
    case PR_SET_SYSCALL_USER_DISPATCH: return Verdict::go_home("it needs prctl");
    default: return Verdict::forward();  // Credentials and the like belong to the process at home.
  }
}

// The permission to use AMX is the process', at home as here, and tiles are not carried. So it stays at home from then.
Verdict arch_prctl(Request& request) {
  constexpr u64 kRequestXcompPerm = 0x1023;
  return request.args[0] == kRequestXcompPerm ? Verdict::go_home("it needs arch_prctl") : Verdict::run_here();
}

}  // namespace omig::host::handlers
