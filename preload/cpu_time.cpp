// SPDX-License-Identifier: Apache-2.0
// getrusage, times, clock, clock_gettime, wait3 and wait4 for a program at home: what the kernel says, and what the
// ledger says was used on other nodes (lib/image/usage.h). The kernel lets nobody add to its figures, so this is the
// one thing for which libomig.so takes the place of the C library's functions; each calls the one behind it first.
//
// A process that was never away, nor its children, has no ledger: one stat that fails is all it costs. While the
// process is away the host adds, and the ledger counts as empty. A move between the two must not count anything twice:
// the ledger is read before and after the kernel is asked, and has to say the same.
//
// Programs that make system calls without a C library (static ones, Go) see the kernel's figures when they are home.
#include <asm/stat.h>

#include "lib/image/anchor.h"
#include "lib/image/usage.h"
#include "preload/direct_calls.h"
#include "preload/engine/sys.h"
#include "preload/ledger.h"
#include "preload/next_function.h"

namespace omig {
namespace {

using engine::addr;
using engine::failed;
using engine::sys;
using image::CpuTime;

constexpr u64 kSecond = 1'000'000'000;
constexpr u64 kTicksPerSecond = 100;  // USER_HZ, part of the interface
constexpr i32 kSelf = 0, kChildren = -1, kThread = 1;
constexpr i32 kProcessClock = 2, kThreadClock = 3;

struct Tms {
  i64 user, system, children_user, children_system;
};

u64 to_ns(const Timeval& time) {
  return static_cast<u64>(time.seconds) * kSecond + static_cast<u64>(time.microseconds) * 1000;
}

void add(Timeval* to, u64 ns) {
  const u64 all = to_ns(*to) + ns;
  *to = {static_cast<i64>(all / kSecond), static_cast<i64>(all % kSecond / 1000)};
}

void add(Rusage* to, const CpuTime& used) {
  add(&to->user, used.user_ns);
  add(&to->system, used.system_ns);
}

void add(Rusage* to, const image::MemoryUse& use) {
  if (static_cast<i64>(use.peak_kib) > to->peak_kib) to->peak_kib = static_cast<i64>(use.peak_kib);
  to->minor_faults += static_cast<i64>(use.minor_faults);
  to->major_faults += static_cast<i64>(use.major_faults);
}

// What of the ledger is asked for. `child`: only what came through this one, which has just been waited for.
struct Wanted {
  bool own = false, children = false;
  i32 tid = 0;
  i32 child = 0;
};

struct Elsewhere {
  CpuTime own, children;
  image::MemoryUse memory;  // This is the children's if they are wanted, and otherwise the process' own.
  bool operator==(const Elsewhere& other) const {
    return own.total_ns() == other.own.total_ns() && children.total_ns() == other.children.total_ns();
  }
};

// Whether the child has been waited for: only then does it count. Its pid may be another process' by now.
bool is_gone(i32 child) {
  constexpr u64 kByPid = 1;
  return sys(__NR_waitid, kByPid, static_cast<u64>(child), 0, image::kChildProbeFlags, 0) == -ECHILD;
}

// Under root's homed every user may make such files, also for a process that is not his.
bool is_ours(long fd) {
  struct stat info;
  if (failed(sys(__NR_fstat, static_cast<u64>(fd), addr(&info)))) return false;
  return info.st_uid == 0 || info.st_uid == static_cast<u64>(sys(__NR_geteuid));
}

// Changes whenever the process has moved, and with that what the ledger says of it. The guest's page there is empty.
u64 moves_known() {
  LedgerPath path;  // Under Valgrind there is none, and the anchor must not be read.
  if (!has_anchor_page() && (!find_own_ledger(&path) || !is_mapped(kAnchorAddress))) return 1;
  const Anchor& anchor = *reinterpret_cast<const Anchor*>(kAnchorAddress);
  return anchor.magic == kAnchorMagic ? anchor.moves + 2 : is_away() ? 0 : 1;
}

// What the ledger last said of the process or of one thread: some programs ask for their CPU time thousands of times a
// second. Who finds it busy reads the file.
struct Remembered {
  u32 busy;
  i32 pid, tid;
  u64 moves;
  Elsewhere used;
};
constinit Remembered remembered{};

bool recall(i32 pid, i32 tid, u64 moves, Elsewhere* used) {
  Remembered& r = remembered;
  if (__atomic_exchange_n(&r.busy, 1, __ATOMIC_ACQUIRE) != 0) return false;
  const bool known = r.pid == pid && r.tid == tid && r.moves == moves;
  if (known) *used = r.used;
  __atomic_store_n(&r.busy, 0, __ATOMIC_RELEASE);
  return known;
}

void remember(i32 pid, i32 tid, u64 moves, const Elsewhere& used) {
  Remembered& r = remembered;
  if (__atomic_exchange_n(&r.busy, 1, __ATOMIC_ACQUIRE) != 0) return;
  r.pid = pid, r.tid = tid, r.moves = moves, r.used = used;
  __atomic_store_n(&r.busy, 0, __ATOMIC_RELEASE);
}

// The ledger grows with each child that has been away. What it says before the first child that still exists is final,
// so that part is read only once.
struct Settled {
  i32 pid = 0;
  u64 inode = 0, bytes = 0;
  Elsewhere sum;
};
Settled settled;
bool is_settling;  // A thread or handler that finds this set reads the whole file.

Elsewhere read_file(const Wanted& wanted, bool* has_failed = nullptr);

// This process had used nothing elsewhere before its `exec`. So its ledger has nothing of its own until it has come
// home from a visit, which leaves an anchor.
i32 pid_without_time_elsewhere;

bool has_no_time_elsewhere(i32 pid) {
  return __atomic_load_n(&pid_without_time_elsewhere, __ATOMIC_RELAXED) == pid && has_anchor_page() &&
         guest_page->anchor_magic == 0;
}

// Each child that has been away has had page faults at home, so without any the ledger can add nothing.
bool read_usage_without_children(Rusage* usage) {
  return has_anchor_page() && !is_away() && sys(__NR_getrusage, static_cast<u64>(i64{kChildren}), addr(usage)) == 0 &&
         usage->minor_faults == 0;
}

Elsewhere read_ledger(const Wanted& wanted) {
  if (wanted.children) return read_file(wanted);
  Elsewhere sum;
  const i32 pid = static_cast<i32>(sys(__NR_getpid));
  if (has_no_time_elsewhere(pid)) return sum;
  const u64 moves = moves_known();
  if (recall(pid, wanted.tid, moves, &sum)) return sum;
  bool has_failed = false;
  sum = read_file(wanted, &has_failed);
  const bool is_empty = moves == 1 && (wanted.tid == 0 ? sum : read_file({.own = true}, &has_failed)) == Elsewhere{};
  if (has_failed || moves != moves_known()) return sum;
  remember(pid, wanted.tid, moves, sum);
  if (is_empty) __atomic_store_n(&pid_without_time_elsewhere, pid, __ATOMIC_RELAXED);
  return sum;
}

Elsewhere read_file(const Wanted& wanted, bool* has_failed) {
  Elsewhere sum;
  LedgerPath path;
  if (!find_own_ledger(&path) || is_away()) return sum;
  // Even an open that fails takes a descriptor's number from other threads for a moment.
  struct stat status;
  if (failed(sys(__NR_newfstatat, static_cast<u64>(-100), addr(path.text), addr(&status), 0))) return sum;
  const long fd = sys(__NR_openat, static_cast<u64>(-100), addr(path.text), image::kLedgerOpenFlags);
  if (has_failed != nullptr && (fd == -EMFILE || fd == -ENFILE)) *has_failed = true;
  if (failed(fd)) return sum;
  if (!is_ours(fd)) {
    sys(__NR_close, static_cast<u64>(fd));
    return sum;
  }
  const i32 self = static_cast<i32>(sys(__NR_getpid));
  alignas(image::UsageRecord) u8 bytes[16 * sizeof(image::UsageRecord)];  // an array of records would be zeroed first
  const auto* records = reinterpret_cast<const image::UsageRecord*>(bytes);
  const bool settles = wanted.children && wanted.child == 0 && !__atomic_test_and_set(&is_settling, __ATOMIC_ACQUIRE);
  u64 offset = 0;
  if (settles && settled.pid == self && settled.inode == status.st_ino &&
      settled.bytes <= static_cast<u64>(status.st_size) &&
      !failed(sys(__NR_lseek, static_cast<u64>(fd), settled.bytes, 0))) {
    offset = settled.bytes;
    sum = settled.sum;
  }
  bool is_final = settles;
  i32 last_child = 0;
  bool last_counts = false, memory_counts = false;
  for (;;) {
    const long got = sys(__NR_read, static_cast<u64>(fd), addr(bytes), sizeof bytes);
    if (got <= 0) break;
    for (u64 i = 0; i < static_cast<u64>(got) / sizeof(image::UsageRecord); ++i) {
      const image::UsageRecord& record = records[i];
      if (is_final && record.pid != image::kMemoryRecord) settled = {self, status.st_ino, offset, sum};
      offset += sizeof record;
      const i32 through = image::concerns_through(record, self);
      if (record.pid == image::kMemoryRecord && memory_counts) sum.memory.add(image::memory_in(record));
      memory_counts = through == self && !wanted.children;
      if (through == self) {
        if (wanted.own && (wanted.tid == 0 || record.tid == wanted.tid)) sum.own += record.used;
      } else if (through != 0 && wanted.children) {
        if (through != last_child) last_counts = wanted.child != 0 ? through == wanted.child : is_gone(through);
        last_child = through;
        if (last_counts) sum.children += record.used;
        memory_counts = last_counts;
        is_final = is_final && last_counts;
      }
    }
  }
  if (settles) __atomic_clear(&is_settling, __ATOMIC_RELEASE);
  sys(__NR_close, static_cast<u64>(fd));
  return sum;
}

// Asks the kernel (by `ask`) at a moment when the ledger does not change.
template <typename Ask>
Elsewhere together(const Wanted& wanted, Ask ask) {
  Elsewhere before = read_ledger(wanted);
  for (int tries = 0;; ++tries) {
    ask();
    const Elsewhere after = read_ledger(wanted);
    if (after == before || tries == 8) return after;
    before = after;
  }
}

// Which CPU time of ours a clock tells. One with a number (pthread_getcpuclockid) is ~NUMBER << 3, with 4 for a
// thread's, and what it counts (kernel/time/posix-cpu-timers.c). Other processes' threads the kernel refuses. False:
// none of it.
bool is_own_clock(int clock, Wanted* wanted, bool* only_user) {
  constexpr int kOfThread = 4, kWhat = 3, kUser = 1, kDescriptor = 3;
  wanted->own = true;
  if (clock == kProcessClock) return true;
  if (clock == kThreadClock) wanted->tid = static_cast<i32>(sys(__NR_gettid));
  if (clock >= 0) return clock == kThreadClock;
  const i32 number = ~(clock >> 3);
  *only_user = (clock & kWhat) == kUser;
  if ((clock & kOfThread) != 0) wanted->tid = number != 0 ? number : static_cast<i32>(sys(__NR_gettid));
  return (clock & kWhat) != kDescriptor && (wanted->tid != 0 || number == 0 || number == sys(__NR_getpid));
}

// A move divides the total into user and system time anew, from whole ticks. This keeps either part from going back,
// as the kernel does. A thread or handler that finds it busy gets the figures as they are.
class ShownTime {
 public:
  CpuTime advance_to(const CpuTime& used) {
    const long pid = sys(__NR_getpid);
    if (__atomic_test_and_set(&is_busy_, __ATOMIC_ACQUIRE)) return used;
    // A child begins at zero, and a recovery from a checkpoint loses the time of a visit.
    if (pid != pid_ || used.total_ns() + kSecond < shown_.total_ns()) shown_ = {};
    pid_ = pid;
    const u64 more = used.total_ns() > shown_.total_ns() ? used.total_ns() - shown_.total_ns() : 0;
    const u64 more_user = used.since(shown_).user_ns < more ? used.since(shown_).user_ns : more;
    const CpuTime shown = shown_ += {more_user, more - more_user};
    __atomic_clear(&is_busy_, __ATOMIC_RELEASE);
    return shown;
  }

 private:
  bool is_busy_ = false;
  long pid_ = 0;
  CpuTime shown_;
};
constinit ShownTime shown_by_getrusage, shown_by_times;

int read_usage(int who, Rusage* usage) {
  if (usage == nullptr || (who != kSelf && who != kChildren && who != kThread))
    return static_cast<int>(result(sys(__NR_getrusage, static_cast<u64>(who), addr(usage))));
  if (who == kSelf && read_usage_directly(usage, false)) return 0;
  if (who == kChildren && (read_children_usage_directly(usage) || read_usage_without_children(usage))) return 0;
  long ret = 0;
  Wanted wanted;
  wanted.own = true;  // `times` uses the same settled sum.
  wanted.children = who == kChildren;
  if (who == kThread) wanted.tid = static_cast<i32>(sys(__NR_gettid));
  const Elsewhere more =
      together(wanted, [&] { ret = sys(__NR_getrusage, static_cast<u64>(static_cast<i64>(who)), addr(usage)); });
  if (ret == 0 && who == kSelf && read_usage_directly(usage, true)) return 0;
  if (ret == 0) add(usage, who == kChildren ? more.children : more.own);
  if (ret == 0) add(usage, who == kThread ? image::MemoryUse{.peak_kib = more.memory.peak_kib} : more.memory);
  return static_cast<int>(result(ret));
}

Next<int(int, engine::Timespec*)> next_clock_gettime{"clock_gettime"};  // The C library's uses the vdso.
Next<int(int, int*, int, Rusage*)> next_wait4{"wait4"};

}  // namespace
}  // namespace omig

using namespace omig;

#pragma GCC visibility push(default)
extern "C" {

int clock_gettime(int clock, engine::Timespec* time) {
  const auto kernel = [&] {
    const auto next = next_clock_gettime.get();
    return next != nullptr ? next(clock, time)
                           : static_cast<int>(result(sys(__NR_clock_gettime, static_cast<u64>(clock), addr(time))));
  };
  if ((clock == kProcessClock || clock == kThreadClock) && read_clock_directly(clock, time)) return 0;
  Wanted wanted;
  bool only_user = false;
  if (!is_own_clock(clock, &wanted, &only_user)) return kernel();
  int ret = 0;
  const CpuTime used = together(wanted, [&] { ret = kernel(); }).own;
  const u64 more = only_user ? used.user_ns : used.total_ns();
  if (ret != 0 || more == 0) return ret;
  const u64 all = static_cast<u64>(time->seconds) * kSecond + static_cast<u64>(time->nanoseconds) + more;
  *time = {static_cast<i64>(all / kSecond), static_cast<i64>(all % kSecond)};
  return 0;
}

long clock() {
  engine::Timespec time{};
  if (clock_gettime(kProcessClock, &time) != 0) return -1;
  return time.seconds * 1'000'000 + time.nanoseconds / 1000;
}

int getrusage(int who, Rusage* usage) {
  if (const int error = read_usage(who, usage); error != 0 || who != kSelf) return error;
  const CpuTime shown = shown_by_getrusage.advance_to({to_ns(usage->user), to_ns(usage->system)});
  usage->user = usage->system = {};
  add(usage, shown);
  return 0;
}

long times(Tms* times) {
  if (times == nullptr) return result(sys(__NR_times, 0));
  long ret = 0;
  Wanted wanted;
  wanted.own = wanted.children = true;
  const Elsewhere more = together(wanted, [&] { ret = sys(__NR_times, addr(times)); });
  if (!failed(ret)) {
    constexpr u64 kTick = kSecond / kTicksPerSecond;
    const CpuTime shown = shown_by_times.advance_to(
        {(times->user + more.own.user_ns / kTick) * kTick, (times->system + more.own.system_ns / kTick) * kTick});
    times->user = static_cast<i64>(shown.user_ns / kTick);
    times->system = static_cast<i64>(shown.system_ns / kTick);
    times->children_user += static_cast<i64>(more.children.user_ns / kTick);
    times->children_system += static_cast<i64>(more.children.system_ns / kTick);
  }
  return result(ret);
}

// A cancellation point: the library's own waits.
int wait4(int pid, int* status, int options, Rusage* usage) {
  const auto library = next_wait4.get();
  const int child = library != nullptr
                        ? library(pid, status, options, usage)
                        : static_cast<int>(result(sys(__NR_wait4, static_cast<u64>(static_cast<i64>(pid)), addr(status),
                                                      static_cast<u64>(options), addr(usage))));
  if (child <= 0 || usage == nullptr) return child;
  Wanted wanted;
  wanted.children = true;
  wanted.child = child;
  const Elsewhere more = read_ledger(wanted);
  add(usage, more.children);
  add(usage, more.memory);
  return child;
}

int wait3(int* status, int options, Rusage* usage) { return wait4(-1, status, options, usage); }
}
#pragma GCC visibility pop
