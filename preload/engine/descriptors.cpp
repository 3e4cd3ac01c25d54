// SPDX-License-Identifier: Apache-2.0
// The engine's descriptors are in the program's own table, and do not exist for the program: it can neither close them
// nor put others in their place. All numbers around them are the program's.
//
// The lock keeps other threads of ours from making one meanwhile. It is not held while something is closed that may
// take long (a socket that lingers), unless the program closes a whole range.
#include "preload/engine/state.h"

namespace omig::engine {
namespace {

constexpr u32 kNone = ~0u;

// The lowest of ours from `from` on; with the lock held.
u32 next_of_ours(u32 from) {
  u32 found = kNone;
  const auto look = [&](i32* holder) {
    const i32 kept = __atomic_load_n(holder, __ATOMIC_SEQ_CST);
    const u32 fd = static_cast<u32>(kept) - 1;
    if (kept > 0 && fd >= from && fd < found) found = fd;
  };
  Private& st = state();
  for (u32 slot = 0; is_thread_slot(slot); slot = next_slot(slot)) {
    look(&block(slot).next_link_fd);
    look(&block(slot).link_fd);
  }
  look(&block(kEarSlot).next_link_fd);
  look(&st.ear_next_fd);  // before the one that it becomes, without the lock
  look(&st.ear_fd);
  look(&st.signal_fd);
  look(&st.relink_fd);
  look(&st.stage_fd);
  return found;
}

bool is_open(u32 fd) {
  constexpr u64 kGetFlags = 1;  // F_GETFD
  return !failed(sys(__NR_fcntl, fd, kGetFlags));
}

i64 close_around_ours(const wire::Call& call, u32 first, u32 last) {
  const u64 flags = call.args[2];
  const u32 ours_from = state().ours_from;
  if (first < ours_from) {
    const SharedTableLock table(call);
    const long ret = sys(__NR_close_range, first, ours_from - 1, flags);
    if (ret != 0) return ret;
    first = ours_from;
  }
  lock();
  long ret = 0;
  for (;;) {
    const u32 own = next_of_ours(first);
    if (own > first) ret = sys(__NR_close_range, first, own > last ? last : own - 1, flags);
    if (ret != 0 || own >= last) break;
    first = own + 1;
  }
  unlock();
  return ret;
}

// Programs find their descriptors by trying one of these calls on every number.
bool may_be_probe(u32 nr) {
  switch (nr) {
    case __NR_dup:
    case __NR_fcntl:
    case __NR_fstat:
    case __NR_getpeername:
    case __NR_getsockname:
    case __NR_getsockopt:
    case __NR_ioctl:
    case __NR_lseek:
    case __NR_newfstatat:
    case __NR_statx: return true;
    default: return false;
  }
}

// A free number could become ours before the call is made. Only a call with a path may succeed on one.
bool probes_in_vain(const wire::Call& call) {
  const auto fd = static_cast<u32>(call.args[0]);
  if (!may_be_probe(call.nr) || static_cast<i32>(fd) < 0 || fd < load(&state().ours_from)) return false;
  const bool has_path = call.nr == __NR_newfstatat || call.nr == __NR_statx;
  lock();
  const bool is_bad = next_of_ours(fd) == fd || (!has_path && !is_open(fd));
  unlock();
  return is_bad;
}

}  // namespace

bool call_around_ours(const wire::Call& call, i64* ret) {
  if (probes_in_vain(call)) {
    *ret = -EBADF;
    return true;
  }
  const u32 ours_from = load(&state().ours_from);
  const u32 first = static_cast<u32>(call.args[0]), second = static_cast<u32>(call.args[1]);
  if (call.nr == __NR_close_range && first <= second && second >= ours_from) {
    *ret = close_around_ours(call, first, second);
    return true;
  }
  if (call.nr != __NR_close && call.nr != __NR_dup2 && call.nr != __NR_dup3) return false;
  const u32 fd = call.nr == __NR_close ? first : second;
  if (fd < ours_from) return false;
  lock();
  // One that is open and not ours cannot become ours. One that is not could, before the call is made.
  const bool ours = next_of_ours(fd) == fd, decided = ours || !is_open(fd);
  if (decided) *ret = ours ? -EBADF : sys(call.nr, call.args[0], call.args[1], call.args[2]);
  unlock();
  return decided;
}

}  // namespace omig::engine
