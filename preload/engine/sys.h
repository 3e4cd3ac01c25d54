// SPDX-License-Identifier: Apache-2.0
// What the engine has instead of a C library: raw syscalls that return negative errno values, and four memory
// functions.
#pragma once

#include <asm/unistd.h>
#include <errno.h>

#include "lib/base/types.h"

#if !__STDC_HOSTED__
extern "C" {
[[gnu::visibility("hidden")]] void* memcpy(void* to, const void* from, unsigned long bytes);
[[gnu::visibility("hidden")]] void* memmove(void* to, const void* from, unsigned long bytes);
[[gnu::visibility("hidden")]] void* memset(void* to, int value, unsigned long bytes);
[[gnu::visibility("hidden")]] int memcmp(const void* a, const void* b, unsigned long bytes);
}
#endif

namespace omig::engine {

#ifdef OMIG_PRETEND_KERNEL  // tests/fuzz/frames.cpp
long sys(long nr, u64 a = 0, u64 b = 0, u64 c = 0, u64 d = 0, u64 e = 0, u64 f = 0);
#else
inline long sys(long nr, u64 a = 0, u64 b = 0, u64 c = 0, u64 d = 0, u64 e = 0, u64 f = 0) {
  register u64 r10 asm("r10") = d;
  register u64 r8 asm("r8") = e;
  register u64 r9 asm("r9") = f;
  long ret;
  asm volatile("syscall"
               : "=a"(ret)
               : "a"(nr), "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8), "r"(r9)
               : "rcx", "r11", "memory");
  return ret;
}
#endif

template <typename T>
u64 addr(T* pointer) {
  return reinterpret_cast<u64>(pointer);
}

inline constexpr u64 kDuplicate = 0, kDuplicateToClose = 1030;  // These are F_DUPFD and F_DUPFD_CLOEXEC.

// Timeouts are relative; both calls may return early, so the caller loops over its condition.
struct Timespec {
  i64 seconds;
  i64 nanoseconds;
};

// The rest of a sleep that a stop has interrupted may be only in the thread's restart block (restart_syscall(2)). A
// further stop in poll or in a futex wait with a timeout would overwrite that, so the engine waits by other calls.
inline constexpr long kFutexWaitv = 449;  // Linux 5.16
inline long futex_wait(u32* word, u32 value, const Timespec* timeout = nullptr) {
  constexpr u64 kMonotonic = 1, kSize32 = 2;
  constexpr i64 kSecond = 1'000'000'000;
  if (Timespec end{}; timeout != nullptr && sys(__NR_clock_gettime, kMonotonic, addr(&end)) == 0) {
    const i64 ns = end.nanoseconds + timeout->nanoseconds;
    end = {end.seconds + timeout->seconds + ns / kSecond, ns % kSecond};
    const u64 waiter[] = {value, addr(word), kSize32};
    const long result = sys(kFutexWaitv, addr(waiter), 1, 0, addr(&end), kMonotonic);
    if (result != -ENOSYS && result != -EPERM) return result;
  }
  return sys(__NR_futex, addr(word), 0, value, addr(timeout));
}
inline void futex_wake_all(u32* word) { sys(__NR_futex, addr(word), 1, 0x7fffffff); }
inline void futex_wake_one(u32* word) { sys(__NR_futex, addr(word), 1, 1); }
inline u32 load(u32* word) { return __atomic_load_n(word, __ATOMIC_ACQUIRE); }
inline void store_and_wake(u32* word, u32 value) {
  __atomic_store_n(word, value, __ATOMIC_RELEASE);
  futex_wake_all(word);
}

struct Pollfd {
  i32 fd;
  std::int16_t events, revents;
};
inline constexpr std::int16_t kPollIn = 1, kPollOut = 4, kPollHup = 16;
// Without a descriptor it only sleeps.
inline long poll_for(Pollfd* fd, i64 milliseconds) {
  Timespec left{milliseconds / 1000, milliseconds % 1000 * 1'000'000};
  return sys(__NR_ppoll, addr(fd), fd != nullptr ? 1 : 0, addr(&left));
}

inline bool failed(long ret) { return ret < 0 && ret >= -4095; }

inline constexpr u64 kSetGs = 0x1001, kSetFs = 0x1002, kGetFs = 0x1003;  // arch_prctl

inline constexpr u64 kIgnore = 1, kSiginfo = 4;  // These are SIG_IGN and SA_SIGINFO.
inline constexpr u64 kSigchld = 17;
inline constexpr int kBlock = 0, kUnblock = 1, kSetMask = 2;
inline void set_mask(u64 mask) { sys(__NR_rt_sigprocmask, kSetMask, addr(&mask), 0, 8); }
constexpr u64 bit(int signal) { return 1ull << (signal - 1); }

[[noreturn]] inline void exit_thread(int status) {
  for (;;) sys(__NR_exit, static_cast<u64>(status));
}
[[noreturn]] inline void exit_group(int status) {
  for (;;) sys(__NR_exit_group, static_cast<u64>(status));
}

}  // namespace omig::engine
