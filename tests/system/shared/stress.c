// SPDX-License-Identifier: Apache-2.0
// Usage: stress SEED [lent]. Workers of two threads each count and pass messages through a shared mapping of the file
// "data", until somebody sets its first word. The words behind that are the workers' pids, their rounds so far, and a
// switch that has the first worker read memory without a pause. With "lent", only these are in the file, and the rest
// is anonymous memory.
#define _GNU_SOURCE  // NOLINT(bugprone-reserved-identifier)
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
  kWorkers = 4,
  kThreads = 2 * kWorkers,
  kGuards = 3,
  kLongestPauseUs = 8000,
  kPage = 4096,
  kAnonymousBytes = 1 << 20
};

static struct {
  atomic_long stop, pids[kWorkers], rounds[kWorkers], hammers;
}* control;
// What must keep its order lies on different pages.
static struct {
  _Alignas(kPage) atomic_long signals, added;
  atomic_long expected[2 + kGuards];
  _Alignas(kPage) atomic_long swapped;
  _Alignas(kPage) pthread_mutex_t mutexes[2];  // The first is robust unless it is lent. The second inherits priority.
  sem_t semaphore;
  _Alignas(kPage) volatile long guarded[kGuards];
  _Alignas(kPage) volatile long own_counts[kThreads];
  struct {
    _Alignas(kPage) volatile long data, wants;
    _Alignas(kPage) volatile long flag, inside;
  } threads[kThreads];
}* shared;
static unsigned seed;
static int is_lent;

static void check(int holds, const char* what) {
  if (holds) return;
  fprintf(stderr, "%d: %s\n", getpid(), what);
  control->stop = 1;
  _exit(1);
}

static void count_under(int guard) {
  check((guard < 2 ? pthread_mutex_lock(&shared->mutexes[guard]) : sem_wait(&shared->semaphore)) == 0, "lock");
  const long seen = shared->guarded[guard];
  shared->guarded[guard] = seen + 1;
  check((guard < 2 ? pthread_mutex_unlock(&shared->mutexes[guard]) : sem_post(&shared->semaphore)) == 0, "unlock");
}

// Stores become visible in their order, and loads keep theirs.
static void pass_message(long self, long other) {
  shared->threads[self].data += 1;
  shared->threads[self].flag += 1;
  const long flag = shared->threads[other].flag;
  check(shared->threads[other].data >= flag, "a flag has overtaken its data");
}

// Of two threads that each store, fence and load, at least one sees the other's store.
static void enter_alone(long self) {
  const long rival = (self + kWorkers) % kThreads;
  shared->threads[self].wants = 1;
  atomic_thread_fence(memory_order_seq_cst);
  if (shared->threads[rival].wants == 0) {
    shared->threads[self].inside = 1;
    check(shared->threads[rival].inside == 0, "both have missed the other's store");
    shared->threads[self].inside = 0;
  }
  shared->threads[self].wants = 0;
}

static void* work(void* argument) {
  const long self = (long)argument;
  unsigned random = seed + (unsigned)self;
  long done[2 + kGuards] = {0};
  for (long round = 0; control->stop == 0; ++round) {
    while (self == 0 && control->hammers != 0)
      for (int i = 0; i < 1000; ++i) (void)shared->guarded[0];
    check(shared->own_counts[self]++ == round, "a store to a word that nobody else writes is lost");
    const int step = rand_r(&random) % (4 + kGuards);
    if (step == 0) ++shared->added;
    for (long seen = 0; step == 1 && !atomic_compare_exchange_weak(&shared->swapped, &seen, seen + 1);) {
    }
    if (step >= 2 && step < 2 + kGuards) count_under(step - 2);
    if (step < 2 + kGuards) ++done[step];
    if (step == 2 + kGuards) pass_message(self, rand_r(&random) % kThreads);
    if (step == 3 + kGuards) enter_alone(self);
    ++control->rounds[self / 2];
    // Its work keeps it from being sent home, and so does looking like a program that polls.
    usleep((unsigned)rand_r(&random) % kLongestPauseUs);
    if (is_lent) sched_yield();
  }
  for (int i = 0; i < 2 + kGuards; ++i) shared->expected[i] += done[i];
  return nullptr;
}

static void on_signal(int number) { shared->signals += number; }

static void initialise(void) {
  signal(SIGUSR1, on_signal);
  for (int i = 0; i < 2; ++i) {
    pthread_mutexattr_t attributes;
    pthread_mutexattr_init(&attributes);
    pthread_mutexattr_setpshared(&attributes, PTHREAD_PROCESS_SHARED);
    if (i == 0 && !is_lent) pthread_mutexattr_setrobust(&attributes, PTHREAD_MUTEX_ROBUST);
    if (i == 1) pthread_mutexattr_setprotocol(&attributes, PTHREAD_PRIO_INHERIT);
    pthread_mutex_init(&shared->mutexes[i], &attributes);
  }
  sem_init(&shared->semaphore, 1, 1);
}

int main(int count, char** words) {
  seed = count > 1 ? (unsigned)strtoul(words[1], nullptr, 10) : 0;
  is_lent = count > 2;
  const int data = open("data", O_RDWR);
  control = mmap(nullptr, kPage, PROT_READ | PROT_WRITE, MAP_SHARED, data, 0);
  shared = is_lent ? mmap(nullptr, kAnonymousBytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0)
                   : mmap(nullptr, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, data, kPage);
  initialise();
  for (long i = 0; i < kWorkers; ++i) {
    const pid_t child = fork();
    if (child == 0) {
      pthread_t second = 0;
      pthread_create(&second, nullptr, work, (void*)(2 * i + 1));
      work((void*)(2 * i));
      _exit(pthread_join(second, nullptr));
    }
    control->pids[i] = child;
  }
  puts("ready");
  fflush(stdout);
  for (int status = 0; wait(&status) > 0;) check(status == 0, "a worker has failed");
  check(shared->added == shared->expected[0], "an addition is lost or doubled");
  check(shared->swapped == shared->expected[1], "a compare-and-swap is lost or doubled");
  for (int i = 0; i < kGuards; ++i) check(shared->guarded[i] == shared->expected[2 + i], "a lock has let two in");
  return 0;
}
