// SPDX-License-Identifier: Apache-2.0
// What makes and ends processes and threads at home, in step with the guest's.
#include "lib/wire/describe.h"
#include "preload/engine/slice.h"
#include "preload/engine/state.h"
#include "preload/loadable.h"

namespace omig::engine {
namespace {

constexpr u64 kCloneParent = 0x8000;
constexpr u64 kThreadFlags =
    0x100 | 0x200 | 0x400 | 0x800 | 0x10000 | 0x40000 | 0x100000 /* PARENT_SETTID */ | 0x200000 /* CHILD_CLEARTID */;

// The child of a deputy has copies of the descriptors of every deputy thread, and of their memory.
void forget_the_parent(SlotBlock& b) {
  Private& st = state();
  for (u32 slot = 0; is_thread_slot(slot); slot = next_slot(slot)) {
    SlotBlock& other = block(slot);
    close_fd(&other.link_fd);
    close_fd(&other.next_link_fd);
    if (other.in_use != 0) other.in_use = 0;
    if (other.directed_state != 0) other.directed_state = 0;  // its thread may have been about to change it
  }
  if (st.ear_fd != 0) close_fd(&block(kEarSlot).next_link_fd);
  close_fd(&st.ear_fd);
  close_fd(&st.ear_next_fd);
  close_fd(&st.signal_fd);
  close_fd(&st.relink_fd);
  close_fd(&st.stage_fd);
  const wire::KernelSigaction abort_action = st.abort_action;
  // It has the same signalfds; the host says so again. All: the parent is about to be moved, and that is not its
  // affair.
  const u64 excluded = st.excluded == ~0ull ? 0 : st.excluded;
  const u32 default_slice_ns = st.default_slice_ns;
  st = {};
  st.default_slice_ns = default_slice_ns;
  st.abort_action = abort_action;
  st.excluded = excluded;
  st.leader_slot = b.slot;
  st.threads = st.alive = 1;
}

// Returns to the loop that its parent was in: one of its own would lie on top of those of all its ancestors.
void become_child(SlotBlock& b) {
  Private& st = state();
  forget_the_parent(b);
  b.tid = static_cast<i32>(sys(__NR_getpid));
  b.in_use = 1;
  b.abort_seq = b.last_seq = 0;
  b.directed_state = 0;
  b.signals_told = 0;
  forget_input(b);
  b.relinks = 0;
  b.has_resume = 0;
  b.write_error = 0;
  sys(__NR_set_tid_address, addr(&b.in_use));
  constexpr u64 kSetPtracer = 0x59616d61, kAnybody = ~0ull;  // libomig.cpp, allow_tracers
  sys(__NR_prctl, kSetPtracer, kAnybody);
  wire::ProcessExtra actions;
  fill_extra(&actions);
  actions.actions[kAbortSignal - 1] = st.abort_action;
  lock();
  const bool started = start_ear() == 0;
  unlock();
  if (!started) exit_group(127);  // It is at a limit. Its parent goes home and forks again, so there is nothing to say.
  const wire::ThreadExtra extra{.able = wire::kAllAbilities};
  const i32 ear_tid = static_cast<i32>(load(&st.ear_tid));
  const Link ear{&st.ear_fd, seals_of(block(kEarSlot))};
  i32* const holders[] = {&st.ear_fd, &b.link_fd};
  for (i32* const holder : holders) {
    const long begun = begin_link(holder, present_host());
    if (begun == -EACCES || begun == -EMFILE || begun == -ENFILE) exit_group(127);  // Its parent goes home too.
  }
  constexpr i64 kFreshMs = 100;  // After a second attempt, the homed that took that connection may be gone.
  const i64 begun_ms = now_ms();
  const bool has_ear = open_first_link(ear, {wire::Role::ear, kEarSlot, ear_tid, &actions, sizeof actions}) == 0;
  if (now_ms() - begun_ms >= kFreshMs) close_fd(&b.link_fd);
  if (!has_ear ||
      open_first_link(present_link(b), {wire::Role::thread, b.slot, b.tid, &extra, sizeof extra}) != 0) {
    say("omig: the node ", anchor().node, static_cast<u64>(b.tid),
        " was born on cannot be reached; the process ends (status 127)\n");
    exit_group(127);
  }
  block(kEarSlot).link_fd = st.ear_fd;
  store_and_wake(&st.phase, kCommitted);
}

[[noreturn]] void live_as_thread(u64 slot) {
  SlotBlock& b = block(static_cast<u32>(slot));
  const wire::ThreadExtra extra{.able = wire::kAllAbilities};
  follow_signals(b);
  if (open_first_link(present_link(b), {wire::Role::thread, b.slot, b.tid, &extra, sizeof extra}) != 0) lost(b);
  serve(b);
}

// Takes a free slot, mapped and cleared, or returns kEarSlot.
u32 take_slot() {
  u32 slot = 0;
  const u32 used = anchor().slots_used;
  while (is_thread_slot(slot) && __atomic_load_n(&block(slot).in_use, __ATOMIC_ACQUIRE) != 0) slot = next_slot(slot);
  if (slot == slot_at(used)) {
    if (used >= kMaxThreads || !map_slot(slot)) return kEarSlot;
    anchor().slots_used = used + 1;
  }
  SlotBlock& b = block(slot);
  trim_scratch(b, 0);
  trim_kept(b);
  memset(&b, 0, sizeof b);
  b.slot = slot;
  b.in_use = 1;
  return slot;
}

u64 count_strings(const char* text, u64 bytes) {
  u64 count = 0;
  for (u64 i = 0; i < bytes; ++i) count += text[i] == 0;
  return count;
}

const char* fill_pointers(u64* pointers, u64 count, const char* text) {
  for (u64 i = 0; i < count; ++i) {
    pointers[i] = addr(text);
    while (*text != 0) ++text;
    ++text;
  }
  pointers[count] = 0;
  return text;
}

constexpr u64 kUnreadable = 1;

// The program's own handler is due, so the signal goes back to its queue, and the exec is made to fail. The kernel
// reads the environment before its point of no return. A fault is another thread's, which will meet it again.
void yield_to_signal(int signal, const i32* info, SignalFrame* frame_minus_8) {
  constexpr int kSigbus = 7, kSigsegv = 11;
  if ((signal == kSigbus || signal == kSigsegv) && info[2] > 0) return;
  reinterpret_cast<SignalFrame*>(addr(frame_minus_8) - 8)->sigmask = ~bit(kAbortSignal);
  sys(__NR_rt_sigqueueinfo, static_cast<u64>(sys(__NR_gettid)), static_cast<u64>(signal), addr(info));
  __atomic_store_n(state().exec_environment, kUnreadable, __ATOMIC_SEQ_CST);
}

// A signal that is queued again would stand behind others of its number.
bool has_handler_due(const wire::Exec& exec) {
  u64 pending = 0;
  sys(__NR_rt_sigpending, addr(&pending), 8);
  return (exec.handled & wire::kExecYieldsToSignals) != 0 && (pending & exec.handled & ~exec.sigmask) != 0;
}

// exec keeps ignored signals ignored and resets handlers. A handler must be there until then where the program has one:
// setting a signal to its default would throw a pending one away if the default is to ignore it.
// The abort handler stays as long as it can, because a late abort would otherwise kill.
void set_actions_for_exec(const wire::Exec& exec) {
  constexpr u64 kRestart = 0x10000000;
  const u64 handler = (exec.handled & wire::kExecYieldsToSignals) != 0 ? addr(yield_to_signal) : noop_handler();
  for (int signal = 1; signal <= 64; ++signal) {
    if (signal == kAbortSignal && (exec.ignored & bit(signal)) == 0) continue;
    const u64 wanted = exec.ignored & bit(signal) ? kIgnore : exec.handled & bit(signal) ? handler : 0;
    wire::KernelSigaction now{};
    sys(__NR_rt_sigaction, static_cast<u64>(signal), 0, addr(&now), 8);
    if (now.handler != wanted) set_action(signal, wanted, kRestart | kSiginfo);
  }
}

// While the exec is under way, signals stay pending: they belong to the new program. None but ours: what the ear is
// just sending us is taken here, by the handler that we still have.
void hold_ear(u32 hold) {
  Private& st = state();
  __atomic_store_n(&st.ear_hold, hold, __ATOMIC_SEQ_CST);
  wake_ear();
  while (hold != 0 && __atomic_load_n(&st.ear_poking, __ATOMIC_SEQ_CST) != 0) sys(__NR_sched_yield);
}

long run_exec(SlotBlock& b, const wire::Exec& exec, const char* path, const u64* argv, u64* envp) {
  const u64 argv_or_null = exec.argv_null ? 0 : addr(argv);
  hold_ear(1);
  wire::ProcessExtra kept;
  lock();  // Another thread may have borrowed actions (fault_guard.h).
  fill_extra(&kept);
  unlock();
  keep_directed(b);
  state().exec_environment = envp;
  set_actions_for_exec(exec);
  restore_slice();
  has_handler_due(exec) ? void(envp[0] = kUnreadable) : set_mask(exec.sigmask);
  const long ret = exec.is_at ? sys(__NR_execveat, static_cast<u64>(static_cast<i64>(exec.dirfd)), addr(path),
                                    argv_or_null, addr(envp), exec.at_flags)
                              : sys(__NR_execve, addr(path), argv_or_null, addr(envp));
  set_mask(~bit(kAbortSignal));
  for (u64 signal = 1; signal <= 64; ++signal) set_action_if_other(signal, kept.actions[signal - 1]);
  shorten_slice();
  hold_ear(0);
  // Aborts that came meanwhile were noted only.
  for (u32 slot = 0; is_thread_slot(slot); slot = next_slot(slot)) {
    SlotBlock& other = block(slot);
    if (slot != b.slot && is_aborted(other))
      sys(__NR_tgkill, static_cast<u64>(sys(__NR_getpid)), static_cast<u64>(other.tid), kAbortSignal);
  }
  return ret;
}

}  // namespace

bool map_slot(u32 slot) {
  constexpr u64 kReadWrite = 3, kPrivateAnonymousFixedNoReplace = 0x100022;
  const long at =
      sys(__NR_mmap, slot_address(slot), kSlotMapped, kReadWrite, kPrivateAnonymousFixedNoReplace, ~0ull, 0);
  return at == -EEXIST || at == static_cast<long>(slot_address(slot));
}

long serve_fork(SlotBlock& b, const wire::Frame& frame) {
  wire::Fork fork;
  if (frame.bytes != sizeof fork) return -EPROTO;
  if (const long ret = recv_exact(b, &fork, sizeof fork); ret != 0) return ret;
  if (const u32 signals = (fork.clone_flags & wire::kForkYieldsToSignals) != 0 ? signals_before(b) : 0; signals != 0)
    return send_reply(b, frame.seq, -EINTR, wire::kReplyNotRun, signals);
  count_effect();
  lock();
  const long pid = sys(__NR_clone, fork.clone_flags & (0xff | kCloneParent), 0, 0, 0, 0);
  if (pid == 0) {
    if ((fork.clone_flags & wire::kForkTellsExcluded) == 0) state().excluded = 0;
    become_child(b);
    return 0;
  }
  unlock();
  return send_reply(b, frame.seq, pid);
}

long serve_new_thread(SlotBlock& b, const wire::Frame& frame) {
  if (const long ret = drain(b, frame.bytes); ret != 0) return ret;
  Private& st = state();
  count_effect();
  lock();
  const u32 slot = take_slot();
  long tid = slot != kEarSlot && make_link_socket(&block(slot).link_fd, present_host()) == 0 ? 0 : -EMFILE;
  if (tid < 0 && slot != kEarSlot) block(slot).in_use = 0;
  if (tid == 0) {
    SlotBlock& fresh = block(slot);
    __atomic_add_fetch(&st.alive, 1, __ATOMIC_SEQ_CST);
    fresh.relinks = b.relinks;
    const u64 all = ~0ull, open = ~bit(kAbortSignal);
    sys(__NR_rt_sigprocmask, kSetMask, addr(&all), 0, 8);
    tid = omig_clone(kThreadFlags, slot_address(slot) + kSlotStackTop, &fresh.tid, &fresh.in_use, live_as_thread, slot);
    sys(__NR_rt_sigprocmask, kSetMask, addr(&open), 0, 8);
    if (tid < 0) {
      close_fd(&fresh.link_fd);
      fresh.in_use = 0;
      __atomic_sub_fetch(&st.alive, 1, __ATOMIC_SEQ_CST);
    }
  }
  unlock();
  return send_reply(b, frame.seq, tid);
}

long serve_replace_thread(SlotBlock& b, const wire::Frame& frame) {
  constexpr u64 kSetName = 15;
  char name[16];
  if (frame.bytes != 0) {
    if (frame.bytes != sizeof name) return -EPROTO;
    if (const long ret = recv_exact(b, name, sizeof name); ret != 0) return ret;
    sys(__NR_prctl, kSetName, addr(name));
  }
  count_effect();
  set_mask(~0ull);
  sys(__NR_set_tid_address, 0);  // The slot stays in use.
  const long error = omig_replace_thread(kThreadFlags, &b.tid, &b.in_use);
  if (error != 0) sys(__NR_set_tid_address, addr(&b.in_use));
  set_mask(~bit(kAbortSignal));
  return send_reply(b, frame.seq, error != 0 ? error : b.tid);
}

long serve_exec(SlotBlock& b, const wire::Frame& frame) {
  wire::Exec exec;
  if (frame.bytes <= sizeof exec) return -EPROTO;
  const u64 bytes = frame.bytes - sizeof exec;
  if (const long ret = recv_exact(b, &exec, sizeof exec); ret != 0) return ret;
  const u64 strings = page_up(bytes), pointers = (static_cast<u64>(exec.argc) + exec.envc + 2) * 8;
  if (exec.argc > bytes || exec.envc > bytes) return -EPROTO;
  if (ensure_scratch(b, strings + pointers) != 0) {
    if (const long ret = drain(b, bytes); ret != 0) return ret;
    return send_reply(b, frame.seq, -ENOMEM);
  }
  auto text = reinterpret_cast<char*>(b.scratch);
  if (const long ret = recv_exact(b, text, bytes); ret != 0) return ret;
  if (count_strings(text, bytes) != 1ull + exec.argc + exec.envc || text[bytes - 1] != 0) return -EPROTO;
  auto argv = reinterpret_cast<u64*>(b.scratch + strings);
  u64* envp = argv + exec.argc + 1;
  u64 path;
  const char* rest = text;
  while (*rest != 0) ++rest;
  path = addr(text);
  rest = fill_pointers(argv, exec.argc, rest + 1);
  fill_pointers(envp, exec.envc, rest);
  drop_unloadable_library(exec.dirfd, text, reinterpret_cast<char**>(envp));
  const long error = run_exec(b, exec, reinterpret_cast<const char*>(path), argv, envp);
  return send_reply(b, frame.seq, error, envp[0] == kUnreadable ? wire::kReplyNotRun : 0);
}

// The ear must not outlive the last deputy thread: it would keep the process alive.
long serve_exit(SlotBlock& b, const wire::Frame& frame) {
  u64 status;
  if (frame.bytes != sizeof status) return -EPROTO;
  if (const long ret = recv_exact(b, &status, sizeof status); ret != 0) return ret;
  // Without its held calls the program must not end, so it continues from its checkpoint.
  if (state().stage_error != 0) return state().stage_error;
  count_effect();
  if (frame.type == wire::Type::exit_group && has_stage()) carry_out_stage(b);
  if (frame.type == wire::Type::exit_group) exit_group(static_cast<int>(status));
  end_thread(b, static_cast<int>(status));
}

void end_thread(SlotBlock& b, int status) {
  Private& st = state();
  lock();  // its number may be the program's at once (descriptors.cpp)
  close_fd(&b.link_fd);
  unlock();
  trim_scratch(b, 0);
  trim_kept(b);
  if (__atomic_sub_fetch(&st.alive, 1, __ATOMIC_SEQ_CST) == 0) {
    lock();
    stop_ear();
    unlock();
  }
  exit_thread(status);
}

}  // namespace omig::engine
