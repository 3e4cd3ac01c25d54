// SPDX-License-Identifier: Apache-2.0
// The process may move between any two instructions here. So a direct call is harmless on any node, and what the page
// has said is confirmed after it.
#include "preload/direct_calls.h"

#include "lib/abi/delegation.h"
#include "preload/engine/sys.h"
#include "preload/next_function.h"

// NOLINTBEGIN(bugprone-reserved-identifier,readability-identifier-naming): These are the C library's names.
extern "C" {
[[gnu::weak]] int* __errno_location();
[[gnu::weak]] extern char __libc_single_threaded;
[[gnu::weak]] void pthread_testcancel();
}
// NOLINTEND(bugprone-reserved-identifier,readability-identifier-naming)

namespace omig {
namespace {

using engine::addr;
using engine::sys;

constexpr i64 kNsPerSecond = 1'000'000'000;

Next<long(int, const void*, u64)> next_write{"write"};
i64 sleeps_when_asked;

bool has_guest_page() { return guest_page != nullptr && guest_page->anchor_magic == 0; }

// Returns true if `ask` has succeeded on a node for which the offset holds.
template <typename Ask>
bool with_offset(u64 pid, u64 tid, i64* offset_ns, const Ask& ask) {
  const volatile direct::ClockOffset& entry = guest_page->clocks[direct::GuestPage::clock_index(tid)];
  const u64 ns = entry.ns;
  const auto holds = [&] { return (entry.check ^ ns) == direct::clock_key(pid, tid); };
  *offset_ns = static_cast<i64>(ns);
  return holds() && ask() && holds();
}

i64 to_ns(const Timeval& time) { return time.seconds * kNsPerSecond + time.microseconds * 1000; }
Timeval to_timeval(i64 ns) { return {ns / kNsPerSecond, ns % kNsPerSecond / 1000}; }
i64 larger(i64 a, i64 b) { return a > b ? a : b; }

// If the process has just gone home, a socket there may have given an error that it gives only once.
bool can_be_repeated(long error) {
  return error == -EAGAIN || error == -EPIPE || error == -EBADF || error == -ENOTSOCK || error == -EFAULT ||
         has_guest_page();
}

}  // namespace

long result(long ret) {
  if (!engine::failed(ret)) return ret;
  if (__errno_location != nullptr) *__errno_location() = static_cast<int>(-ret);
  return -1;
}

// The page is mapped at home too, so that looking at it takes no system call.
void prepare_direct_calls(bool was_given_engine) {
  constexpr u64 kReadWrite = 3, kPrivateAnonymousFixedNoReplace = 0x100022;
  constexpr u64 kBytes = direct::kAnchorAndDelegationBytes;
  if (was_given_engine ? is_mapped(kAnchorAddress + kBytes - kPageSize)
                       : sys(__NR_mmap, kAnchorAddress, kBytes, kReadWrite, kPrivateAnonymousFixedNoReplace, ~0ULL) ==
                             kAnchorAddress)
    guest_page = reinterpret_cast<const direct::GuestPage*>(kAnchorAddress);
}

bool has_anchor_page() { return guest_page != nullptr; }

// Seccomp filters allow madvise because malloc uses it, whereas systemd's usual one kills for mincore. A kernel without
// swap knows this advice only for files.
bool is_mapped(u64 page) {
  constexpr u64 kWillNeed = 3;
  const long result = sys(__NR_madvise, page, kPageSize, kWillNeed);
  return result == 0 || result == -EBADF;
}

// Only a guest has its host's work area behind the delegation area.
bool is_away() { return is_mapped(direct::kDelegationAddress + direct::kDelegationBytes); }

bool read_clock_directly(int clock, void* time) {
  constexpr int kOfThread = 3;
  if (!has_guest_page() || guest_page->clocks[0].check == 0) return false;
  i64 ns = 0;
  const auto ask = [&] { return sys(__NR_clock_gettime, direct::kMark | clock, addr(time)) == 0; };
  if (!with_offset(sys(__NR_getpid), clock == kOfThread ? sys(__NR_gettid) : 0, &ns, ask)) return false;
  auto& value = *static_cast<engine::Timespec*>(time);
  ns += value.seconds * kNsPerSecond + value.nanoseconds;
  value = {ns / kNsPerSecond, ns % kNsPerSecond};
  return true;
}

// Only a trapped call changes what the deputy has counted, and the process sleeps in each.
bool read_usage_directly(Rusage* usage, bool has_asked) {
  if (!has_guest_page() || guest_page->usage_pid == 0) return false;
  const u64 pid = sys(__NR_getpid);
  Rusage here, sum;
  i64 total_ns = 0;
  const auto ask = [&] {
    // The kernel finds out whether the program's buffer can be written.
    if (guest_page->usage_pid != pid || sys(__NR_getrusage, direct::kMark, addr(has_asked ? &here : usage)) != 0)
      return false;
    if (!has_asked) here = *usage;
    const volatile direct::UsageOffset& offset = guest_page->usage;
    for (i64* to = &sum.peak_kib; const volatile i64& count : offset.counts) *to++ = count;
    total_ns += to_ns(here.user) + to_ns(here.system);
    const i64 user_ns = larger(to_ns(here.user) + offset.user_ns, offset.least_user_ns);
    const i64 system_ns = larger(total_ns - user_ns, offset.least_system_ns);
    sum.user = to_timeval(larger(total_ns - system_ns, 0));
    sum.system = to_timeval(system_ns);
    return true;
  };
  if (!with_offset(pid, 0, &total_ns, ask)) return false;
  if (has_asked) __atomic_store_n(&sleeps_when_asked, here.sleeps, __ATOMIC_RELAXED);
  if (!has_asked && here.sleeps != __atomic_load_n(&sleeps_when_asked, __ATOMIC_RELAXED)) return false;
  sum.peak_kib = larger(sum.peak_kib, here.peak_kib);
  sum.minor_faults += here.minor_faults;
  sum.major_faults += here.major_faults;
  *usage = sum;
  return true;
}

bool read_children_usage_directly(Rusage* usage) {
  if (!has_guest_page() || guest_page->children.check == 0) return false;
  direct::ChildrenUsage known;
  for (u64* to = known.words; const volatile u64& word : guest_page->children.words) *to++ = word;
  // The kernel finds out whether the program's buffer can be written.
  if (guest_page->children.check != known.checksum(sys(__NR_getpid)) ||
      sys(__NR_getrusage, direct::kMark, addr(usage)) != 0)
    return false;
  *usage = __builtin_bit_cast(Rusage, known.words);
  return true;
}

bool has_one_thread() { return &__libc_single_threaded != nullptr && __libc_single_threaded != 0; }

// Before glibc 2.34, a program without libpthread has no thread that could cancel it.
void act_on_cancellation() {
  if (pthread_testcancel != nullptr) pthread_testcancel();
}

long write_directly(int fd, const void* bytes, u64 count) {
  if (!has_write_channel(fd) || count - 1 >= direct::kMostBytes || !next_write.is_glibcs() ||
      pthread_testcancel == nullptr)
    return 0;
  pthread_testcancel();
  const long sent = sys(__NR_sendto, direct::kMark | fd, addr(bytes), count, direct::kSendFlags);
  return sent > 0 || !can_be_repeated(sent) ? result(sent) : 0;
}

extern "C" [[gnu::visibility("default")]] long write(int fd, const void* bytes, u64 count) {
  if (const long written = write_directly(fd, bytes, count); written != 0) return written;
  return next_write.get() != nullptr ? next_write.get()(fd, bytes, count)
                                     : result(sys(__NR_write, fd, addr(bytes), count));
}

}  // namespace omig
