// SPDX-License-Identifier: Apache-2.0
// Executes posted calls (lib/wire/posts.h), and lets the other threads wait for them.
#include "lib/wire/posts.h"

#include <linux/stat.h>

#include "lib/abi/direct_calls.h"
#include "preload/engine/journal.h"
#include "preload/engine/pipes.h"
#include "preload/engine/state.h"

namespace omig::engine {
namespace {

using wire::PostedCall;

constexpr u64 kHere = static_cast<u64>(-100), kCloseOnExec = 02000000, kEmptyPath = 0x1000, kFromOffset = 1;
constexpr u64 kGatherBuffer = slot_address(kEarSlot) + kSlotBigKept - wire::kMostPostedBytes;

bool is_behind_end(u64 fd) {
  struct statx found{};
  return sys(__NR_statx, fd, addr(""), kEmptyPath, STATX_SIZE, addr(&found)) == 0 &&
         sys(__NR_lseek, fd, 0, kFromOffset) > static_cast<long>(found.stx_size);
}

// One that is still pending counts too, because the relay takes no signal in the middle of a batch.
bool precedes_fatal_signal(const PostedCall& write) {
  const auto fatal = __builtin_bit_cast(wire::FatalSignals, write.args[2]);
  if (fatal.signals == 0) return false;
  if ((state().job_ended_by & fatal.signals) != 0 && static_cast<i32>(state().job_ended_at - fatal.last_heard) > 0)
    return true;
  u64 pending = 0;
  sys(__NR_rt_sigpending, addr(&pending), sizeof pending);
  return (pending & wanted() & fatal.signals) != 0;
}

// Natively a truncation after that signal would have removed these bytes too.
bool is_truncated_away(const PostedCall& write) {
  return write.args[1] == static_cast<u64>(wire::WriteMode::sequential) && precedes_fatal_signal(write) &&
         is_behind_end(write.args[0]);
}

long write_whole(const PostedCall& call, u64 from, u64 bytes, u64 offset) {
  if (is_truncated_away(call)) return sys(__NR_lseek, call.args[0], bytes, kFromOffset);
  for (u64 done = 0; done < bytes;) {
    const long written = sys(call.nr, call.args[0], from + done, bytes - done, offset + done);
    if (written <= 0) return written < 0 ? written : -EIO;
    done += static_cast<u64>(written);
  }
  return 0;
}

// The pieces are put together, so that no other process' bytes come between them. Without memory they go one by one.
// Fresh pages cost more than the write, so a small buffer stays.
long write_piece(const PostedCall& call, const u8* piece) {
  constexpr u64 kReadWrite = 3, kPrivateAnonymousFixedPopulated = 0x8032;
  const u64 at = call.args[4], whole = call.args[5];
  u32& room = state().gathered_bytes;
  if (whole > wire::kMostPostedBytes || at > whole) return -EINVAL;
  if (at == 0 && whole > room) {
    room = whole;
    if (failed(sys(__NR_mmap, kGatherBuffer, whole, kReadWrite, kPrivateAnonymousFixedPopulated, ~0ULL)))
      drop_gather_buffer();
  }
  if (whole == 0 || whole > room || at + call.bytes > whole)
    return write_whole(call, addr(piece), call.bytes, call.args[3] + at);
  memcpy(reinterpret_cast<u8*>(kGatherBuffer + at), piece, call.bytes);
  if (at + call.bytes < whole) return 0;
  const long result = write_whole(call, kGatherBuffer, whole, call.args[3]);
  if (room > kLeftMapped) drop_gather_buffer();
  return result;
}

// Another thread of the engine may be using the number for a moment, so nothing is ever replaced.
long duplicate(u64 from, u64 to, u64 flags) {
  constexpr Timespec kPause{0, 1'000'000};
  const RaisedLimit room(kMostFiles, to + 1);
  for (int tries = 0; tries < 5'000; ++tries) {
    const long got = sys(__NR_fcntl, from, (flags & kCloseOnExec) != 0 ? kDuplicateToClose : kDuplicate, to);
    if (failed(got) || static_cast<u64>(got) == to) return got;
    sys(__NR_close, got);
    sys(__NR_nanosleep, addr(&kPause));
  }
  return -EBUSY;
}

bool is_expected(const PostedCall& call, u64 start, u64 path) {
  constexpr u64 kFollow = 0x400;
  const u64 generation = call.args[3];
  struct statx found{};
  if (sys(__NR_statx, start, path, kEmptyPath, STATX_INO | STATX_BTIME, addr(&found)) != 0 ||
      found.stx_ino != call.args[2] || wire::packed_device(found.stx_dev_major, found.stx_dev_minor) != call.args[4])
    return false;
  if (generation == 0 || generation == wire::generation_of_birth(found.stx_btime.tv_sec, found.stx_btime.tv_nsec))
    return true;
  wire::FileHandle handle;
  i32 mount = 0;
  return sys(__NR_name_to_handle_at, start, path, addr(&handle), addr(&mount), kEmptyPath | kFollow) == 0 &&
         handle.generation() == generation;
}

// The open of another file could block or have an effect, so the path is looked at first.
long open_if_expected(const PostedCall& call, u64 start, const u8* path) {
  if (*path == 0 || !is_expected(call, start, addr(path))) return -ESTALE;
  const long fd = sys(__NR_openat, start, addr(path), call.args[1]);
  if (failed(fd) || is_expected(call, fd, addr(""))) return fd;
  sys(__NR_close, fd);
  return -ESTALE;
}

long reopen(const PostedCall& call, const u8* paths) {
  const u64 number = call.args[0], flags = call.args[1];
  u64 second_at = 0;
  while (second_at < call.bytes && paths[second_at++] != 0) continue;
  if (second_at == call.bytes || paths[call.bytes - 1] != 0) return -EINVAL;
  const RaisedLimit room(kMostFiles, number + 1);  // Somebody may have lowered the limit since.
  long fd = open_if_expected(call, kHere, paths);
  if (failed(fd)) fd = open_if_expected(call, call.args[5], paths + second_at);
  const bool is_stale = failed(fd);
  if (is_stale) fd = sys(__NR_memfd_create, addr("replaced"), (flags & kCloseOnExec) != 0 ? 1 : 0);
  long result = fd;
  if (!failed(fd) && static_cast<u64>(fd) != number) {
    result = duplicate(fd, number, flags);
    sys(__NR_close, fd);
  }
  return is_stale && !failed(result) ? -ESTALE : result;
}

long skip_entries(u64 fd) {
  u64 entries[512];
  long got = 1;
  while (got > 0) got = sys(__NR_getdents64, fd, addr(entries), sizeof entries);
  return got;
}

long renew_access_time(u64 fd, u64 offset) {
  u8 byte = 0;
  return sys(__NR_pread64, fd, addr(&byte), 1, offset);
}

long post_semaphore(wire::Access kind, u64 address) {
  const long before = kind == wire::Access::post_semaphore ? access_semaphore(kind, address) : -ENOSYS;
  return before == direct::kMostSemaphoreValue ? -EOVERFLOW : before;
}

long set_child_action(const PostedCall& call, const u8* bytes) {
  wire::KernelSigaction action;
  if (call.args[0] != kSigchld || call.bytes != sizeof action) return -EINVAL;
  memcpy(static_cast<void*>(&action), bytes, sizeof action);
  return set_action_if_other(kSigchld, action);
}

long set_alarm(const PostedCall& call, const u8* setting) {
  constexpr u64 kRealTime = 0, kSettingBytes = 32;
  return call.bytes == kSettingBytes ? sys(__NR_setitimer, kRealTime, addr(setting), 0) : -EINVAL;
}

// The program could otherwise reach beyond its rules through this thread, whose memory it shares.
long restrict_relay(u64 ruleset, u64 flags) {
  constexpr u64 kSetNoNewPrivileges = 38, kRestrictSelf = 446;
  sys(__NR_prctl, kSetNoNewPrivileges, 1);
  return sys(kRestrictSelf, ruleset, flags);
}

// deputy.allow trusts the engine's own instructions with more than a guest's calls, so only these can be posted.
long execute_posted(const PostedCall& call, const u8* bytes) {
  const u64* const a = call.args;
  switch (call.nr) {
    case __NR_write:
    case __NR_pwrite64: return write_piece(call, bytes);
    case wire::kPostToPipe: return write_to_pipe(a[0], bytes, call.bytes);
    case wire::kPostReopen: return reopen(call, bytes);
    case wire::kPostDuplicate: return duplicate(a[0], a[1], a[2]);
    case wire::kPostSkipEntries: return skip_entries(a[0]);
    case __NR_pread64: return renew_access_time(a[0], a[3]);
    case wire::kPostWarning: return warn(bytes, call.bytes);
    case wire::kPostRestrict: return restrict_relay(a[0], a[1]);
    case wire::kAccessCall: return post_semaphore(wire::Access{a[0]}, a[1]);
    case __NR_rt_sigaction: return set_child_action(call, bytes);
    case __NR_setitimer: return set_alarm(call, bytes);
    case __NR_utimensat: return sys(call.nr, a[0], 0, addr(bytes), 0);
    case __NR_close:
    case __NR_dup3:
    case __NR_fchmod:
    case __NR_fchown:
    case __NR_fcntl:
    case __NR_ftruncate:
    case __NR_lseek:
    case __NR_mmap:
    case __NR_munmap:
    case __NR_umask: return sys(call.nr, a[0], a[1], a[2], a[3], a[4], a[5]);
    default: return -ENOSYS;
  }
}

u32* futex_of_batches() { return reinterpret_cast<u32*>(&state().last_batch); }

}  // namespace

void drop_gather_buffer() {
  if (state().gathered_bytes != 0) sys(__NR_munmap, kGatherBuffer, wire::kMostPostedBytes);
  state().gathered_bytes = 0;
}

// The failures take the place of the calls that are done.
long serve_posts(SlotBlock& ear, const wire::Frame& frame) {
  if (frame.bytes > wire::kMostBatchBytes || ensure_scratch(ear, frame.bytes) != 0) return -EPROTO;
  u8* const batch = reinterpret_cast<u8*>(ear.scratch);
  if (const long ret = recv_exact(ear, batch, frame.bytes); ret != 0) return ret;
  u32 reported = 0;
  PostedCall call;
  for (u32 at = 0, index = 0; frame.bytes - at >= sizeof call; at += call.bytes, ++index) {
    memcpy(&call, batch + at, sizeof call);
    at += sizeof call;
    if (call.bytes > frame.bytes - at) return -EPROTO;
    if (!journal_post(call)) count_effect();
    const long result = execute_posted(call, batch + at);
    if (!failed(result)) continue;
    const wire::PostFailure failure{index, static_cast<u32>(-result)};
    memcpy(batch + reported, &failure, sizeof failure);
    reported += sizeof failure;
  }
  __atomic_store_n(&state().last_batch, frame.seq, __ATOMIC_RELEASE);
  futex_wake_all(futex_of_batches());
  struct {
    wire::Frame frame;
    wire::Reply reply;
  } head{{wire::Type::reply, static_cast<u32>(sizeof(wire::Reply)) + reported, frame.seq}, {0, reported}};
  Vector parts[2] = {{&head, sizeof head}, {batch, reported}};
  return send_all(ear, parts, 2);
}

// The node may be gone before it hears of a failure, so that is said here.
long carry_out_held(SlotBlock& b, const wire::Frame& frame, Source source) {
  PostedCall call;
  if (frame.bytes < sizeof call || source(b, &call, sizeof call) != 0 || frame.bytes - sizeof call != call.bytes)
    return -EPROTO;
  long result = ensure_scratch(b, call.bytes);
  if (result == 0) result = source(b, reinterpret_cast<u8*>(b.scratch), call.bytes);
  if (result == 0) result = execute_posted(call, reinterpret_cast<u8*>(b.scratch));
  if (!failed(result) || state().held_error != 0) return 0;
  state().held_error = static_cast<u32>(-result);
  say("omig: a file", "", sys(__NR_getpid), " has written is incomplete: a write has failed after it had returned\n");
  return 0;
}

long serve_fence(const wire::Frame& frame) {
  if (frame.bytes != 0) return -EPROTO;
  for (u64 done = 0; (done = __atomic_load_n(&state().last_batch, __ATOMIC_ACQUIRE)) < frame.seq;) {
    if (load(&state().ear_tid) == 0 || is_restarting()) return kClosed;
    const Timespec look = look_interval();
    futex_wait(futex_of_batches(), static_cast<u32>(done), &look);
  }
  return 0;
}

}  // namespace omig::engine
