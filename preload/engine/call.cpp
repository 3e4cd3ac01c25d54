// SPDX-License-Identifier: Apache-2.0
// One forwarded call, executed without knowing what it means: bytes go into scratch memory, addresses are patched where
// the host says so, the call runs, and the scratch ranges the host asked for go back.
//
// Scratch, from its start: the call's own scratch_bytes, then (16-aligned) the relocations, the outs, and what is
// needed to send the outs (lengths and vectors). So nothing of a call's size lies on our small stack.
//
// Aborts: the ear sets abort_seq and sends kAbortSignal (start.S has the stub). A signal that was meant for an earlier
// call may arrive late; the -EINTR it causes is nobody's business, so the call is issued again. One for which the
// thread has taken a directed signal ends as if aborted: that signal is on its way.
#include <cstddef>

#include "lib/wire/access.h"
#include "lib/wire/completion.h"
#include "lib/wire/describe.h"
#include "preload/engine/disk.h"
#include "preload/engine/free_memory.h"
#include "preload/engine/mapping_lock.h"
#include "preload/engine/slice.h"
#include "preload/engine/state.h"

namespace omig::engine {
namespace {

static_assert(offsetof(SlotBlock, abort_seq) == 56, "start.S knows this offset");

constexpr u64 kSmallScratchBytes = 0x10000;
constexpr u64 kBigScratchRoom = kSlotWindow - kSlotBigScratch;
constexpr u64 kRestorer = 0x04000000;
constexpr u32 kMaxReissues = 100;

// Runs on the deputy thread's own stack, which tells its slot. It only ever edits rip.
void abort_handler(int, void*, SignalFrame* frame_minus_8) {
  // The kernel passes the ucontext, which lies behind the frame's return address.
  auto& frame = *reinterpret_cast<SignalFrame*>(addr(frame_minus_8) - 8);
  const u64 window = frame.rsp & ~(kSlotWindow - 1);
  const bool in_stub = frame.rip >= addr(omig_call_begin) && frame.rip <= addr(omig_call_syscall);
  if (!in_stub) return;
  auto& b = *reinterpret_cast<SlotBlock*>(window);
  if (__atomic_load_n(&b.abort_seq, __ATOMIC_ACQUIRE) == b.last_seq) frame.rip = addr(omig_call_notrun);
}

bool aborted(SlotBlock& b, u64 seq) { return __atomic_load_n(&b.abort_seq, __ATOMIC_ACQUIRE) == seq; }

// A read or write that was aborted before it ran has, natively, begun: it would have returned data that was there.
// Returns true with *ret set if there was something to do without blocking.
bool probe(const wire::Call& call, i64* ret) {
  const u64* const a = call.args;
  constexpr u64 kDontWait = 0x40;  // MSG_DONTWAIT
  const bool reads = call.nr == __NR_read || call.nr == __NR_readv;
  const bool writes = call.nr == __NR_write || call.nr == __NR_writev;
  const bool writes_at = call.nr == __NR_pwrite64 || call.nr == __NR_pwritev || call.nr == __NR_pwritev2;
  if ((reads || writes || writes_at) && is_plain(a[0])) {  // no signal ends that natively, and it gives or takes all
    *ret = sys(call.nr, a[0], a[1], a[2], a[3], a[4], a[5]);
    return *ret != -EINTR;
  }
  if (call.nr == __NR_sendto || call.nr == __NR_sendmsg || call.nr == __NR_sendmmsg) {
    const u64 flags = call.nr == __NR_sendmsg ? 2 : 3;
    *ret = sys(call.nr, a[0], a[1], flags == 2 ? a[2] | kDontWait : a[2], flags == 3 ? a[3] | kDontWait : a[3], a[4],
               a[5]);
    return *ret != -EAGAIN && *ret != -EINTR;
  }
  if (!reads && !writes) return false;
  Pollfd poll{static_cast<i32>(call.args[0]), reads ? kPollIn : kPollOut, 0};
  if (poll_for(&poll, 0) != 1) return false;
  const Vector one{reinterpret_cast<const void*>(call.args[1]), call.args[2]};
  const bool vector = call.nr == __NR_readv || call.nr == __NR_writev;
  constexpr u64 kNoWait = 8, kCurrentPosition = ~0ull;
  *ret = sys(reads ? __NR_preadv2 : __NR_pwritev2, call.args[0], vector ? call.args[1] : addr(&one),
             vector ? call.args[2] : 1, kCurrentPosition, kCurrentPosition, kNoWait);
  // Before Linux 6.5 neither sockets nor pipes know that flag. A pipe that takes anything takes a page.
  if (*ret == -EOPNOTSUPP && call.nr == __NR_write) {
    *ret = sys(__NR_sendto, a[0], a[1], a[2], kDontWait, 0, 0);
    if (*ret == -ENOTSOCK) {
      constexpr u64 kGetPipeSize = 1032;  // F_GETPIPE_SZ: of a terminal nobody knows that it takes a page
      if (failed(sys(__NR_fcntl, a[0], kGetPipeSize))) return false;
      *ret = sys(__NR_write, a[0], a[1], a[2] < kPageSize ? a[2] : kPageSize);
    }
  }
  return *ret != -EAGAIN && *ret != -EOPNOTSUPP && *ret != -EINTR;
}

constexpr int kSigpipe = 13, kSigxfsz = 25;

// What the kernel has sent this thread for its call.
bool take_signal(int signal) {
  const u64 mask = bit(signal);
  const Timespec now{};
  return sys(__NR_rt_sigtimedwait, addr(&mask), 0, addr(&now), 8) == signal;
}

// A socket with a time-out of its own: the kernel would not restart the call (sock_intr_errno).
bool times_out(const wire::Call& call) {
  constexpr u64 kReceiveTimeout = 20, kSendTimeout = 21;
  if ((call.flags & (wire::kCallTimesIn | wire::kCallTimesOut)) == 0) return false;
  return has_socket_timeout(call.args[0], call.flags & wire::kCallTimesIn ? kReceiveTimeout : kSendTimeout);
}

// A stop ends these with EINTR. Only the host knows how much of their time is left, so it issues them again.
bool loses_time_by_stop(const wire::Call& call) {
  constexpr u32 kEpollPwait2 = 441;
  return call.nr == __NR_epoll_wait || call.nr == __NR_epoll_pwait || call.nr == kEpollPwait2 ||
         call.nr == __NR_semtimedop || times_out(call);
}

// An action that is set once more: the kernel would throw away what is pending where the default is to ignore it
// (SIGCHLD), blocked or not.
bool is_as_it_was(const SlotBlock& b, const wire::Call& call) {
  wire::KernelSigaction wanted{};
  const bool ours = in_scratch(call, call.args[1] - b.scratch, sizeof wanted);
  if (call.nr != __NR_rt_sigaction || call.args[2] != 0 || !ours) return false;
  memcpy(&wanted, reinterpret_cast<const void*>(call.args[1]), sizeof wanted);
  return has_action(call.args[0], wanted);
}

// The host restores kAbortSignal like any other, but that must wait until the deputy has no more use for it.
bool defers_abort_signal(SlotBlock& b, const wire::Call& call) {
  const u64* const a = call.args;
  wire::KernelSigaction& action = state().abort_action;
  if (call.nr == __NR_rt_sigaction && a[0] == kAbortSignal && in_scratch(call, a[1] - b.scratch, sizeof action)) {
    memcpy(&action, reinterpret_cast<const void*>(a[1]), sizeof action);
    return true;
  }
  if (call.nr != __NR_rt_tgsigqueueinfo || a[1] != static_cast<u64>(b.tid) || a[2] != kAbortSignal ||
      !in_scratch(call, a[3] - b.scratch, wire::kSiginfoBytes))
    return false;
  hold_abort_signal(b, reinterpret_cast<const void*>(a[3]));
  return true;
}

// A stop signal and SIGCONT discard each other, so the one that waits here would have discarded the older one.
bool is_overtaken(const wire::Call& call) {
  constexpr u64 kContinue = bit(18), kStops = bit(20) | bit(21) | bit(22);
  const u64 signal = call.args[call.nr == __NR_rt_tgsigqueueinfo ? 2 : 1];
  if ((call.flags & wire::kCallRequeues) == 0 || signal < 1 || signal > 64) return false;
  u64 pending = 0;
  sys(__NR_rt_sigpending, addr(&pending), 8);
  const u64 older = bit(static_cast<int>(signal));
  return (pending & (older == kContinue ? kStops : (older & kStops) != 0 ? kContinue : 0)) != 0;
}

// The descriptor takes the lowest of the program's numbers, so it is kept only for a moment.
i64 read_file(u64 path, u64 buffer, u64 room) {
  constexpr u64 kNonblockCloexec = 04000 | 02000000;
  const ExclusiveTableLock table;
  const RoomForOurs room_for_descriptor;
  const long fd = sys(__NR_open, path, kNonblockCloexec);
  if (failed(fd)) return fd;
  u64 done = 0;
  for (long got = 0; done < room && (got = sys(__NR_read, fd, buffer + done, room - done)) > 0;) done += got;
  sys(__NR_close, fd);
  return static_cast<i64>(done);
}

i64 execute(SlotBlock& b, const wire::Call& call, u64 seq, u32* flags) {
  i64 ret;
  if (call.nr == wire::kAccessCall) return access_memory(b, call);
  if (call.nr == wire::kRobustCall) return register_robust_words(b, call.args[0], call.args[1]);
  if (call.nr == wire::kReadFileCall) return read_file(call.args[0], call.args[1], call.args[2]);
  if (call.nr == wire::kDigestFileCall) return digest_file(b, call);
  if (call.nr == wire::kBeginStageCall) return load(&state().carrying_out) != 0 ? -EPROTO : begin_stage(call.args[0]);
  if (call.nr == wire::kFreeMemoryCall) {
    const ExclusiveTableLock table;  // Its files take the lowest of the program's numbers.
    return free_memory_kib(Within::cgroups);
  }
  if (call.nr == wire::kMapOnDiskCall) return map_on_disk(call.args[0], call.args[1]);
  if (defers_abort_signal(b, call) || is_as_it_was(b, call) || is_overtaken(call)) return 0;
  // Under SCHED_IDLE a slice could not be changed back.
  if (call.nr == __NR_sched_setscheduler || call.nr == __NR_sched_setattr) restore_slice(call.args[0]);
  const SharedTableLock table(call);
  const MappingLock mappings(MappingLock::use_of(call.nr));
  for (u32 tries = 0;; ++tries) {
    u32 not_run = 0;
    ret = omig_call(&b, call.args, call.nr, seq, &not_run);
    if (not_run) {
      if ((call.flags & wire::kCallProbeOnNotRun) && probe(call, &ret)) break;
      *flags |= wire::kReplyNotRun;
      return -EINTR;
    }
    if (ret != -EINTR) break;
    if (aborted(b, seq) || (call.nr != __NR_close && take_directed(b)) || loses_time_by_stop(call)) {
      *flags |= wire::kReplyAborted | (times_out(call) ? wire::kReplyTimesOut : 0);
      break;
    }
    // A close() that was interrupted has closed: never again. The limit is for file systems that say EINTR by
    // themselves.
    if (call.nr == __NR_close || tries == kMaxReissues) break;
  }
  if (call.nr == __NR_sched_getattr && ret == 0) hide_slice(call.args[1]);
  // recvmmsg keeps the interruption for the next call (SO_ERROR), which would fail by it.
  if (call.nr == __NR_recvmmsg && ret > 0 && aborted(b, seq)) {
    i32 error;
    u32 bytes = sizeof error;
    constexpr u64 kSocketLevel = 1, kError = 4;
    sys(__NR_getsockopt, call.args[0], kSocketLevel, kError, addr(&error), addr(&bytes));
  }
  // A pipe whose reader leaves in the middle says how much it had taken.
  const bool is_send = call.nr == __NR_sendto || call.nr == __NR_sendmsg || call.nr == __NR_sendmmsg;
  const bool left = ret > 0 && (call.nr == __NR_write ? static_cast<u64>(ret) < call.args[2] : !is_send);
  if ((ret == -EPIPE || left) && (call.flags & wire::kCallWantsSigpipe) && take_signal(kSigpipe))
    *flags |= wire::kReplySigpipe;
  if (ret == -EFBIG && take_signal(kSigxfsz)) *flags |= wire::kReplySigxfsz;
  return ret;
}

struct Layout {
  u8* scratch;
  wire::Reloc* relocs;
  wire::Out* outs;
  u32* lengths;
  Vector* vectors;  // 1 + 2 * outs
  wire::Completion* completion;  // Its destinations follow it.
  u64 completion_bytes;
};

constexpr u64 align16(u64 x) { return (x + 15) & ~15ull; }
u64 layout_bytes(const wire::Call& call) {
  return align16(call.scratch_bytes) + align16(8ull * call.relocs) + align16(20ull * call.outs) +
         align16(4ull * call.outs) + 16 + 32ull * call.outs;
}

Layout layout(SlotBlock& b, const wire::Call& call) {
  Layout l;
  u64 at = b.scratch;
  l.scratch = reinterpret_cast<u8*>(at);
  l.relocs = reinterpret_cast<wire::Reloc*>(at += align16(call.scratch_bytes));
  l.outs = reinterpret_cast<wire::Out*>(at += align16(8ull * call.relocs));
  l.lengths = reinterpret_cast<u32*>(at += align16(20ull * call.outs));
  l.vectors = reinterpret_cast<Vector*>(at += align16(4ull * call.outs));
  l.completion = reinterpret_cast<wire::Completion*>(b.scratch + layout_bytes(call));
  l.completion_bytes = 0;
  return l;
}
static_assert(sizeof(wire::Reloc) == 8 && sizeof(wire::Out) == 20 && sizeof(Vector) == 16);

// Patches addresses in and zeroes what goes back whole. False: the host described something outside of the scratch,
// or wants more back than a frame holds.
bool prepare(wire::Call& call, const Layout& l) {
  u64 zero_to = call.in_bytes, reply_bytes = sizeof(wire::Reply);
  for (u32 i = 0; i < call.outs; ++i) {
    const wire::Out& out = l.outs[i];
    const u64 end = static_cast<u64>(out.offset) + out.bytes;
    reply_bytes += sizeof(u32) + out.bytes;
    if (end > call.scratch_bytes || reply_bytes > wire::kMaxFrame) return false;
    if (out.length_at != ~0u && !in_scratch(call, out.length_at, 4)) return false;
    if (out.unit == 0 && end > zero_to) zero_to = end;
  }
  memset(l.scratch + call.in_bytes, 0, zero_to - call.in_bytes);
  for (u32 i = 0; i < call.relocs; ++i) {
    const wire::Reloc& reloc = l.relocs[i];
    const u64 target = addr(l.scratch) + reloc.target;
    if (reloc.target > call.scratch_bytes) return false;
    if (reloc.where & wire::kRelocScratch) {
      const u64 where = reloc.where & ~wire::kRelocScratch;
      if (!in_scratch(call, where, 8)) return false;
      memcpy(l.scratch + where, &target, 8);
    } else {
      if (reloc.where >= 6) return false;
      call.args[reloc.where] = target;
    }
  }
  return true;
}

u32 length_of(const wire::Out& out, const Layout& l, i64 ret) {
  if (failed(ret) && !out.always) return 0;
  u64 bytes = out.bytes;
  if (out.unit > 0) {
    if (ret <= 0) return 0;
    const u64 units = static_cast<u64>(ret);
    const u64 limit = units > out.bytes ? out.bytes : units * out.unit;  // the product may not overflow
    if (limit < bytes) bytes = limit;
  }
  if (out.length_at != ~0u) {
    u32 length;
    memcpy(&length, l.scratch + out.length_at, 4);
    if (length < bytes) bytes = length;
  }
  return static_cast<u32>(bytes);
}

u64 bytes_behind(const wire::Call& call) { return 8ull * call.relocs + 20ull * call.outs + call.in_bytes; }

// A frame's call, ready to be made. kNoRoom: what stands behind it has not been taken.
constexpr long kNoRoom = 1;
long take_call(SlotBlock& b, const wire::Frame& frame, Source source, wire::Call* call, Layout* l) {
  if (frame.bytes < sizeof *call) return -EPROTO;
  if (const long ret = source(b, call, sizeof *call); ret != 0) return ret;
  if (frame.bytes < sizeof *call + bytes_behind(*call) || call->in_bytes > call->scratch_bytes) return -EPROTO;
  const u64 more = frame.bytes - sizeof *call - bytes_behind(*call);
  if ((call->flags & wire::kCallCompletes) != 0 ? more < sizeof(wire::Completion) : more != 0) return -EPROTO;
  if (ensure_scratch(b, layout_bytes(*call) + more) != 0) return kNoRoom;
  *l = layout(b, *call);
  l->completion_bytes = more;
  long ret = source(b, l->relocs, 8ull * call->relocs);
  if (ret == 0) ret = source(b, l->outs, 20ull * call->outs);
  if (ret == 0) ret = source(b, l->scratch, call->in_bytes);
  if (ret == 0 && more != 0) ret = source(b, l->completion, more);
  return ret == 0 && !prepare(*call, *l) ? -EPROTO : ret;
}

// Returns false if the program's memory does not take all of it.
bool store_output(const SlotBlock& b, const wire::Call& call, const Layout& l, i64 ret) {
  const auto* const destinations = reinterpret_cast<const wire::Destination*>(l.completion + 1);
  bool is_whole = true;
  for (u64 i = 0; i < (l.completion_bytes - sizeof *l.completion) / sizeof *destinations; ++i) {
    const wire::Destination& to = destinations[i];
    const u64 length = to.out < call.outs && ret >= to.least_result ? length_of(l.outs[to.out], l, ret) : 0;
    if (length <= to.offset) continue;
    const u64 bytes = length - to.offset < to.bytes ? length - to.offset : to.bytes;
    const Vector from{l.scratch + l.outs[to.out].offset + to.offset, bytes};
    const Vector place{reinterpret_cast<const void*>(to.address), bytes};
    const long written = sys(__NR_process_vm_writev, b.tid, addr(&from), 1, addr(&place), 1, 0);
    is_whole = is_whole && (written == static_cast<long>(bytes) || to.is_optional != 0);
  }
  return is_whole;
}

// Advances the thread of the checkpoint past this call. One that has raised a signal is left to raise it again.
void complete_in_checkpoint(SlotBlock& b, const wire::Call& call, const Layout& l, i64 ret, u32 flags) {
  const bool has_raised = (flags & (wire::kReplySigpipe | wire::kReplySigxfsz)) != 0;
  if ((flags & wire::kReplyAborted) != 0 && call.nr != __NR_close) {
    b.cut_short = (flags & wire::kReplyTimesOut) != 0 ? wire::CutShort::eintr : l.completion->if_aborted;
    return;
  }
  if ((flags & wire::kReplyNotRun) != 0 || (ret < 0 && (has_raised || did_nothing(call, ret)))) return;
  if (!store_output(b, call, l, ret)) ret = -EFAULT;
  const bool is_partial = l.completion->transfers_all != 0 && ret > 0 && static_cast<u64>(ret) < call.args[2];
  if (!is_partial || !(has_raised || aborted(b, b.last_seq))) return end_call(b, ret);
  b.done_bytes += static_cast<u64>(ret);
  b.cut_short = wire::CutShort::restart;
}

long answer(SlotBlock& b, const wire::Call& call, const Layout& l, u64 seq, i64 ret, u32 flags) {
  Limit files{};
  sys(__NR_getrlimit, kMostFiles, addr(&files));
  u64 out_bytes = 0, parts = 1;
  const bool nothing = (flags & wire::kReplyNotRun) != 0;
  for (u32 i = 0; i < call.outs; ++i) {
    l.lengths[i] = nothing ? 0 : length_of(l.outs[i], l, ret);
    l.vectors[parts++] = {&l.lengths[i], 4};
    l.vectors[parts++] = {l.scratch + l.outs[i].offset, l.lengths[i]};
    out_bytes += 4 + l.lengths[i];
  }
  struct {
    wire::Frame frame;
    wire::Reply reply;
  } head{{wire::Type::reply, static_cast<u32>(sizeof(wire::Reply) + out_bytes), seq},
         {ret, static_cast<u32>(out_bytes), flags, signals_before(b), static_cast<u32>(files.soft)}};
  l.vectors[0] = {&head, sizeof head};
  return send_all(b, l.vectors, parts);
}

}  // namespace

void set_action(int signal, u64 handler, u64 flags) {
  const wire::KernelSigaction action{handler, flags | kRestorer, addr(omig_restorer), ~0ull};
  sys(__NR_rt_sigaction, static_cast<u64>(signal), addr(&action), 0, 8);
}

bool has_action(u64 signal, const wire::KernelSigaction& wanted) {
  wire::KernelSigaction now{};
  const bool known = !failed(sys(__NR_rt_sigaction, signal, 0, addr(&now), 8));
  return known && now.handler == wanted.handler && now.flags == wanted.flags && now.mask == wanted.mask;
}

long set_action_if_other(u64 signal, const wire::KernelSigaction& wanted) {
  return has_action(signal, wanted) ? 0 : sys(__NR_rt_sigaction, signal, addr(&wanted), 0, 8);
}

void install_abort_handler() {
  sys(__NR_rt_sigaction, kAbortSignal, 0, addr(&state().abort_action), 8);
  set_action(kAbortSignal, addr(abort_handler), kSiginfo);
  state().abort_installed = 1;
}

u64 noop_handler() { return addr(abort_handler); }

long ensure_scratch(SlotBlock& b, u64 bytes) {
  if (b.scratch == 0) {
    b.scratch = addr(&b) + kSlotScratch;
    b.scratch_bytes = kSmallScratchBytes;
  }
  if (bytes <= b.scratch_bytes) return 0;
  if (bytes > kBigScratchRoom) return -ENOMEM;
  trim_scratch(b, 0);
  constexpr u64 kReadWrite = 3, kPrivateAnonymousFixedNoReplace = 0x100022;
  const u64 rounded = page_up(bytes);
  const long at =
      sys(__NR_mmap, addr(&b) + kSlotBigScratch, rounded, kReadWrite, kPrivateAnonymousFixedNoReplace, ~0ull, 0);
  if (failed(at)) return at;
  b.scratch = static_cast<u64>(at);
  b.scratch_bytes = rounded;
  return 0;
}

void trim_scratch(SlotBlock& b, u64 keep_bytes) {
  if (b.scratch_bytes <= kSmallScratchBytes || b.scratch_bytes <= keep_bytes) return;
  sys(__NR_munmap, b.scratch, b.scratch_bytes);
  b.scratch = addr(&b) + kSlotScratch;
  b.scratch_bytes = kSmallScratchBytes;
}

// A read from the terminal in the background, or a change to it: the kernel stops the process only if the thread that
// does it does not block SIGTTIN or SIGTTOU. A host before 0.3.0 asks for it when the program would be stopped.
void let_stop(u32 nr, bool yes) {
  constexpr int kSigttin = 21, kSigttou = 22;
  const int signal = nr == __NR_read || nr == __NR_readv ? kSigttin : kSigttou;
  const u64 mask = bit(signal);
  if (yes) set_action(signal, 0);
  sys(__NR_rt_sigprocmask, yes ? kUnblock : kBlock, addr(&mask), 0, 8);
}

// Whether `fd` is the terminal of this process, and another group has it.
bool in_background(u64 fd) {
  constexpr u64 kGetGroup = 0x540f /* TIOCGPGRP */, kGetNumber = 0x80045430 /* TIOCGPTN: for a master only */;
  i32 group = 0;
  u32 number = 0;
  return !failed(sys(__NR_ioctl, fd, kGetGroup, addr(&group))) && group != sys(__NR_getpgrp) &&
         failed(sys(__NR_ioctl, fd, kGetNumber, addr(&number)));
}

// A read in the background fails with EIO, but these go through while SIGTTOU is blocked. So the engine looks first.
bool needs_foreground(const wire::Call& call) {
  constexpr u64 kGetSettings = 0x5401 /* TCGETS */;
  constexpr u32 kStopsWriters = 0400 /* TOSTOP */;
  struct {
    u32 input, output, control, local;
    u8 rest[20];
  } settings{};
  return (call.flags & wire::kCallMindsBackground) != 0 && in_background(call.args[0]) &&
         (call.nr == __NR_ioctl || failed(sys(__NR_ioctl, call.args[0], kGetSettings, addr(&settings))) ||
          (settings.local & kStopsWriters) != 0);
}

long serve_call(SlotBlock& b, const wire::Frame& frame) {
  wire::Call call;
  Layout l;
  long ret = take_call(b, frame, recv_exact, &call, &l);
  if (ret == kNoRoom) {
    if (ret = drain(b, frame.bytes - sizeof call); ret != 0) return ret;
    return send_reply(b, frame.seq, -ENOMEM);
  }
  if (ret != 0) return ret;
  __atomic_store_n(&b.last_seq, frame.seq, __ATOMIC_SEQ_CST);
  if (is_restarting()) return kClosed;  // Nobody would abort this call any more.
  u32 flags = 0;
  const bool stops = (call.flags & wire::kCallStopsInBackground) != 0;
  i64 result = -EINTR;
  if (needs_foreground(call)) {
    flags = wire::kReplyNotRun | wire::kReplyInBackground;
  } else {
    const bool counts = begin_effect(call);
    if (stops) let_stop(call.nr, true);
    if (!call_around_ours(call, &result)) result = execute(b, call, frame.seq, &flags);
    if (stops) let_stop(call.nr, false);
    if ((call.flags & wire::kCallDescribes) != 0 && !failed(result) &&
        in_scratch(call, call.args[5] - b.scratch, sizeof(wire::Description)))
      describe(call, result);
    if ((call.flags & wire::kCallRereads) != 0 && call.nr == __NR_pread64 && !failed(result)) reread(b, call, result);
    if (counts) end_effect(b, call, result, flags);
    if (l.completion_bytes != 0) complete_in_checkpoint(b, call, l, result, flags);
    if (is_past_image()) flags |= wire::kReplyPastImage;
  }
  if ((call.flags & wire::kCallUnanswered) == 0) ret = answer(b, call, l, frame.seq, result, flags);
  trim_scratch(b, kLeftMapped);
  return ret;
}

long carry_out_call(SlotBlock& b, const wire::Frame& frame, Source source) {
  if (frame.seq == 0) return -EPROTO;  // it would count as aborted for ever
  wire::Call call;
  Layout l;
  if (const long ret = take_call(b, frame, source, &call, &l); ret != 0) return ret == kNoRoom ? -ENOMEM : ret;
  for (;;) {
    __atomic_store_n(&b.abort_seq, 0, __ATOMIC_RELEASE);  // who would fetch us for a restart waits for us instead
    u32 flags = 0;
    const i64 result = execute(b, call, frame.seq, &flags);
    if ((flags & (wire::kReplyNotRun | wire::kReplyAborted)) == 0) return result;
  }
}

}  // namespace omig::engine
