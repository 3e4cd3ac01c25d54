// SPDX-License-Identifier: Apache-2.0
// subject MODE: uses what differs between machines while tests/machines/trials.py moves it. It speaks the protocol of
// tests/programs/program.h. Its output must be that of a native run, and a failed check ends it with status 1.
#define _GNU_SOURCE
#include <cpuid.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define CHECK(condition) ((condition) ? (void)0 : fail(__LINE__, #condition))

enum { kSecond = 1000000000, kWait = kSecond / 5, kFutexWake = 454, kGuardInstall = 102, kDroppable = 8 };

static atomic_int is_over;

// Handlers call stdio only to report a failure, or while the signal has interrupted none of it.
// NOLINTBEGIN(bugprone-signal-handler)
static void fail(int line, const char* condition) {
  fprintf(stderr, "subject.c:%d: not true: %s (errno %d)\n", line, condition, errno);
  _exit(1);
}

static int open_fifo(const char* name, int flags) {
  char path[4096];
  snprintf(path, sizeof path, "%s/%s", getenv("OMIG_TEST_FIFOS"), name);
  const int fd = open(path, flags);
  CHECK(fd >= 0);
  return fd;
}

static void await_moves(void) {
  char byte = 0;
  dprintf(open_fifo("ready", O_WRONLY), "ready %d 1 idle 0\n", getpid());
  const int go = open_fifo("go", O_RDONLY);
  while (read(go, &byte, 1) != 1) CHECK(errno == EINTR);
}
// NOLINTEND(bugprone-signal-handler)

static int64_t nanoseconds(struct timespec time) { return time.tv_sec * kSecond + time.tv_nsec; }

static int64_t now(clockid_t clock) {
  struct timespec time;
  CHECK(clock_gettime(clock, &time) == 0);
  return nanoseconds(time);
}

static int64_t now_by_syscall(clockid_t clock) {
  struct timespec time;
  CHECK(syscall(SYS_clock_gettime, clock, &time) == 0);
  return nanoseconds(time);
}

static void* watch_clocks(void* unused) {
  static const clockid_t kClocks[] = {CLOCK_MONOTONIC,       CLOCK_MONOTONIC_COARSE,  CLOCK_BOOTTIME, CLOCK_REALTIME,
                                      CLOCK_REALTIME_COARSE, CLOCK_THREAD_CPUTIME_ID, CLOCK_TAI};
  enum { kCount = sizeof kClocks / sizeof *kClocks };
  int64_t last[kCount] = {0};
  for (unsigned round = 0; !is_over; ++round) {
    for (int i = 0; i < kCount; ++i) {
      if (kClocks[i] == CLOCK_THREAD_CPUTIME_ID && round % 64 != 0) continue;
      const int64_t time = round % 1024 == 1 ? now_by_syscall(kClocks[i]) : now(kClocks[i]);
      if (time < last[i]) fprintf(stderr, "clock %d went back by %ld ns\n", kClocks[i], last[i] - time);
      CHECK(time >= last[i] && (last[i] == 0 || time - last[i] < 60L * kSecond));
      last[i] = time;
    }
  }
  return unused;
}

static void ask_the_time(int signal) { now(signal == 0 ? CLOCK_REALTIME : CLOCK_MONOTONIC); }

static void check_time_of_day(void) {
  struct stat status;
  struct timeval day;
  const int file = open(getenv("OMIG_TEST_FIFOS"), O_TMPFILE | O_RDWR, 0600);
  CHECK(fstat(file, &status) == 0 && labs(status.st_mtime - time(nullptr)) < 5);
  const int64_t before = now(CLOCK_REALTIME) / 1000;
  CHECK(gettimeofday(&day, nullptr) == 0 && day.tv_sec * 1000000 + day.tv_usec >= before && day.tv_usec < 1000000);
  CHECK(syscall(SYS_gettimeofday, &day, nullptr) == 0 &&
        day.tv_sec * 1000000 + day.tv_usec <= now(CLOCK_REALTIME) / 1000);
  CHECK(labs(day.tv_sec - status.st_mtime) < 5 && labs(syscall(SYS_time, nullptr) - status.st_mtime) < 5);
}

// The machines' clocks are minutes apart, so a wait by the wrong one ends at once or outlasts the trial.
static void check_deadlines(void) {
  pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
  pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
  for (int sleeps = 0; sleeps < 2; ++sleeps) {
    const int64_t end = now(CLOCK_REALTIME) + kWait;
    const struct timespec until = {end / kSecond, end % kSecond};
    pthread_mutex_lock(&mutex);
    CHECK(sleeps ? clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &until, nullptr) == 0
                 : pthread_cond_timedwait(&condition, &mutex, &until) == ETIMEDOUT);
    pthread_mutex_unlock(&mutex);
    CHECK(now(CLOCK_REALTIME) >= end);
  }
}

static void clocks(void) {
  pthread_t watcher;
  CHECK(pthread_create(&watcher, nullptr, watch_clocks, nullptr) == 0);
  signal(SIGUSR1, ask_the_time);
  await_moves();
  for (int i = 0; i < 50; ++i) CHECK(pthread_kill(watcher, SIGUSR1) == 0);
  is_over = 1;
  pthread_join(watcher, nullptr);
  check_time_of_day();
  check_deadlines();
  const pid_t child = fork();
  if (child == 0) check_time_of_day(), _exit(0);
  int status = -1;
  CHECK(waitpid(child, &status, 0) == child && status == 0);
}

static void* wait_for_deadline(void* until) {
  CHECK(clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, until, nullptr) == 0);
  CHECK(now(CLOCK_REALTIME) >= nanoseconds(*(struct timespec*)until));
  return nullptr;
}

static void deadline(void) {
  struct timespec until = {time(nullptr) + 4, 0};
  pthread_t waiter;
  CHECK(pthread_create(&waiter, nullptr, wait_for_deadline, &until) == 0);
  await_moves();
  pthread_join(waiter, nullptr);
}

// It prints the best of several rounds, in nanoseconds for one call.
static void speed(void) {
  enum { kCalls = 20000 };
  int64_t best = INT64_MAX;
  await_moves();
  for (int round = 0; round < 20; ++round) {
    const int64_t begin = now(CLOCK_MONOTONIC);
    for (int i = 0; i < kCalls; ++i) now(CLOCK_REALTIME);
    const int64_t took = now(CLOCK_MONOTONIC) - begin;
    if (took < best) best = took;
  }
  printf("%.1f\n", (double)best / kCalls);
}

static void print_result(const char* name, long result) { printf("%s: %d\n", name, result == -1 ? errno : 0); }

static void calls(void) {
  uint32_t word = 0;
  await_moves();
  print_result("futex_wake", syscall(kFutexWake, &word, 0xffffffffL, 1, 2));
}

static void mappings(void) {
  await_moves();
  void* const page = mmap(nullptr, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  print_result("droppable", (long)mmap(nullptr, 4096, PROT_READ, kDroppable | MAP_ANONYMOUS, -1, 0));
  print_result("guard", madvise(page, 4096, kGuardInstall));
}

static void identity(void) {
  unsigned words[4];
  await_moves();
  __cpuid(0, words[0], words[1], words[2], words[3]);
  printf("%x %x %x %x\n", words[0], words[1], words[2], words[3]);
  __cpuid_count(7, 0, words[0], words[1], words[2], words[3]);
  printf("%x %x\n", words[1], words[2]);
}

static void* watch_cpu_number(void* count) {
  for (const int64_t end = now(CLOCK_MONOTONIC) + kWait; now(CLOCK_MONOTONIC) < end;)
    CHECK(sched_getcpu() < *(long*)count);
  return nullptr;
}

static void cpu_numbers(void) {
  long count = sysconf(_SC_NPROCESSORS_CONF);
  pthread_t threads[6];
  await_moves();
  for (int i = 0; i < 6; ++i) CHECK(pthread_create(&threads[i], nullptr, watch_cpu_number, &count) == 0);
  for (int i = 0; i < 6; ++i) pthread_join(threads[i], nullptr);
}

// PEXT is of BMI2, which the oldest machine lacks.
static void instruction(void) {
  uint64_t bits = 0;
  await_moves();
  __asm__ volatile("pext %2, %1, %0" : "=r"(bits) : "r"(0x12345678UL), "r"(0xff00ff00UL));
  printf("%lx\n", bits);
}

static void await_moves_in_handler(int signal) {
  if (signal != 0) await_moves();
}

// The upper half of an AVX register lives through the moves in a signal frame.
static void handler(void) {
  const uint64_t before[4] = {1, 2, 3, 4};
  uint64_t after[4] = {0};
  signal(SIGTRAP, await_moves_in_handler);
  __asm__ volatile("vmovdqu %1, %%ymm7; int3; vmovdqu %%ymm7, %0" : "=m"(after) : "m"(before) : "xmm7", "memory");
  CHECK(memcmp(before, after, sizeof after) == 0);
}

int main(int argc, char** argv) {
  static const struct {
    const char* name;
    void (*run)(void);
  } kModes[] = {{"clocks", clocks},   {"deadline", deadline},       {"speed", speed},
                {"calls", calls},     {"mappings", mappings},       {"identity", identity},
                {"handler", handler}, {"cpu_numbers", cpu_numbers}, {"instruction", instruction}};
  for (size_t i = 0; argc == 2 && i < sizeof kModes / sizeof *kModes; ++i)
    if (strcmp(argv[1], kModes[i].name) == 0) return kModes[i].run(), 0;
  return 2;
}
