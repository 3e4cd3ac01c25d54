// SPDX-License-Identifier: Apache-2.0
// The one table of syscalls. Everything that knows a syscall number looks it up here or is generated from it: the
// seccomp program (filter.h), the forwarder's marshalling (marshal.h), docs/reference/syscalls.md, test skeletons.
// A new kernel call is one new row. A number without a row comes home: the default that is never wrong.
#pragma once

#include <array>
#include <optional>
#include <span>
#include <string_view>

#include "lib/base/types.h"

namespace omig::syscalls {

// Where a call of a guest is executed.
enum class Route : u8 {
  local,      // by the visited node's kernel, never seen by the host
  home,       // by the deputy, marshalled by its shapes alone
  traced,     // stopped by ptrace before it is executed: fork and clone, whose child needs its number from home
  special,    // notified; the host knows more about it (Row::handler), the note says what
  come_home,  // the process comes home first, executes it there, and may leave again
  absent,     // answered -ENOSYS, as by a kernel without it; programs have a fallback (io_uring_setup, clone3)
};

// What the kernel does when a signal interrupts the call (kernel.md 2, signals.md): decides how a freeze or a
// signal treats a call that was interrupted at home.
enum class Restart : u8 {
  never,         // cannot be interrupted: never kicked
  restartable,   // -ERESTARTSYS: SA_RESTART decides
  no_hand,       // -ERESTARTNOHAND: EINTR whenever a handler ran, else restarted (poll, select, pause)
  always_eintr,  // EINTR whenever a handler ran; also after a stop (epoll_wait, sem*, sockets with timeouts)
  block,         // -ERESTART_RESTARTBLOCK: relative time-outs
};

// The shape of one argument. Sizes may be fixed or taken from other arguments.
enum class ShapeKind : u8 {
  value,    // a number, passed as it is
  fd,       // a descriptor at home (documentation; passed as it is)
  path,     // NUL-terminated string in, at most 4096 bytes
  string,   // NUL-terminated string in, at most `size` bytes
  in,       // `size` bytes in
  out,      // `size` bytes out
  in_out,   // `size` bytes both ways
  in_len,   // bytes in, count given by argument `len_arg`; `size`: the kernel refuses more (0: kMaxTransfer, then home)
  out_len,  // bytes out: as many as the result says, at most argument `len_arg`; `size`: the kernel never writes more
            // (0: the argument is cut to kMaxTransfer)
  out_cap,  // bytes both ways: all of argument `len_arg`, at most `size`, whatever the result
  array_in,
  array_out,
  array_in_out,  // count in argument `len_arg`, elements of `size` bytes
  iov_in,
  iov_out,  // iovec array, count in argument `len_arg`
  msghdr_in,
  msghdr_out,  // sendmsg / recvmsg
  mmsghdr_in,
  mmsghdr_out,      // sendmmsg / recvmmsg
  sockaddr_in,      // bytes in, length argument `len_arg`
  sockaddr_out,     // bytes out, u32 length in and out behind argument `len_arg`
  length_io,        // that u32 (handled with its sockaddr_out / optval)
  out_if_positive,  // `size` bytes out, written only when the result is positive (wait4)
  in_out_always,    // as in_out, and written back also when the call failed (select's timeval)
  special,          // by code for this row (ioctl, fcntl, select, ...)
};

struct Shape {
  ShapeKind kind = ShapeKind::value;
  u8 len_arg = 0;
  u32 size = 0;
};

// What a call that home executes does that matters if the program goes on from an older image of itself
// (docs/internals/protocol.md, Protection). An open counts as `opens` only if nothing can be written through it.
enum class Effect : u8 { some, none, reads, opens, closes };

// The host's code that runs before or after a call is forwarded (homed/host/syscall/handlers.cpp has the functions).
enum class Handler : u8 {
  none,
  arch_prctl,
  child_usage,
  close_range,
  cpu_clock,
  credentials,
  descriptor,
  directory,
  exec,
  exit,
  exit_group,
  flock,
  kill,
  limit,
  madvise,
  mbind,
  pkey_alloc,
  membarrier,
  mmap,
  msync,
  open,
  open_other,
  prctl,
  read,
  restart,
  rusage,
  sigaction,
  signalfd,
  sleep,
  timer,
  times,
  write,
  landlock,
};

// What a call has to do with the file layer (homed/host/syscall/cached_calls.cpp). One that is not marked follows the
// posted calls, and is news. One that makes descriptors must be marked.
enum class Cached : u8 {
  no,
  // These may be answered from the caches.
  stat,
  stat_file_system,
  access,
  read_link,
  get_cwd,
  open,
  exec,
  read,
  seek,
  list,
  control,
  advise,
  close,
  map,
  write,
  copy,
  identity,  // Only the thread itself can change the answer.
  constant,  // Others seldom change it. A first argument that is a number names a process.
  duplicate,
  file_attribute,
  umask,
  poll,
  await_events,
  connect,
  make_directory,
  get_xattr,
  list_xattrs,
  alarm,
  // These go home.
  sync,                  // It reports the failure of a posted write.
  opens_file,            // Its result is a new descriptor.
  opens_object,          // The same for what is neither a file nor a pipe.
  opens_pair,            // It writes two new descriptors to its buffer.
  sends_descriptors,     // It may give away descriptors that its arguments do not name.
  receives_descriptors,  // It may get any number of them.
  limit,
  changes_cwd,
  changes_view,  // It may change the credentials or the root.
  sets_flags,    // It changes flags of a file such as `immutable`, which raises no event.
  local_first,   // Its handler never uses the deputy.
};

// How a call that waits at home meets signals and freezes, beyond its Restart class.
struct Waiting {
  std::optional<u8> mask_argument;    // This argument points to a signal mask that holds while the call waits.
  bool mask_is_indirect = false;      // It points to a pointer to the mask instead.
  bool signal_beats_timeout = false;  // A pending signal ends the call with EINTR even if it need not wait.
  bool keeps_sets = false;            // In that case its outputs stay as they were.
  bool reports_time_left = false;     // Only an interruption that the program sees may write the time left.
  bool stops_in_background = false;   // EIO means that a background job has read from its terminal.
  bool whole_on_streams = false;      // It waits for all its bytes on stream sockets only.
};

struct Row {
  u32 nr = 0;
  std::string_view name;
  Route route = Route::come_home;
  Restart restart = Restart::never;
  std::array<Shape, 6> args{};
  std::string_view note;  // a sentence where something is special
  Effect effect = Effect::some;
  Handler handler = Handler::none;
  Waiting waiting{};
  Cached cached = Cached::no;
  bool keeps_offset = false;  // It moves no descriptor's offset. No call moves that of a path's directory.
  // If this returns true, the call changes which descriptor numbers are free in a way that `cached` does not describe.
  bool (*changes_numbers)(const std::array<u64, 6>& args) = nullptr;
};

// All rows, sorted by number.
std::span<const Row> rows();
// nullptr when there is none: come home.
const Row* find(u32 nr);
// Whether the guest's filter sends this call to the host (the same predicate as filter.h builds, arguments included;
// signals.md "weak spots").
bool notified(u32 nr, const u64 args[6]);

}  // namespace omig::syscalls
