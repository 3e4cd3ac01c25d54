// SPDX-License-Identifier: Apache-2.0
// writer MIB PAGES_PER_MS random|text
//
// Fills so much memory, and has a thread rewrite so many of its pages each millisecond, or as many as it can if that is
// -1. Each page is verified before it is rewritten. Every line on stdin is a command, which is answered by one line:
//
//   pause          the thread's longest standstill in ms since the last such question
//   check          verifies all pages, and answers with the number of pages rewritten so far
//   change N       rewrites one page in N
//   free N         gives one page in N back, which then holds zeros
//   grow MIB       maps and fills more memory, as a new mapping
//   extend MIB     makes the mapping longer where it is
//   wipe           has children find zeros in place of the pages (MADV_WIPEONFORK)
//   wiped          answers 1 if a child does
//   read FILE      from now on the thread gets new pages by reading them from this file, which it creates
//   fork           the child takes over and answers with its pid
//   clone N        forks a child that rewrites one page in N, and answers with its pid; at the end of stdin it
//                  verifies all pages, and a failure becomes its parent's
//   peak           ru_maxrss in MiB
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { kPageBytes = 4096, kWords = kPageBytes / 8, kPagesPerMib = 256, kFilePages = 256, kRoomPages = 1024 };

static uint64_t* memory;
static uint64_t* seeds;  // Each says what its page must hold; 0 stands for zeros.
static size_t pages;
static long pages_per_ms;
static int is_text;
static int file = -1;
static int lifeline_end = -1;  // Clones wait until this is closed.
static uint64_t rewritten;
static uint64_t next_seed = kFilePages + 1;
static uint64_t random_state = 88172645463325252ULL;
static atomic_llong longest_ns;
static atomic_int is_wanted;  // The main thread waits for the mutex.
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static void require(int condition, const char* what) {
  if (condition) return;
  perror(what);
  _exit(1);
}

static uint64_t next_random(uint64_t* state) {
  *state ^= *state << 13;
  *state ^= *state >> 7;
  return *state ^= *state << 17;
}

static void generate(uint64_t* page, uint64_t seed) {
  uint64_t state = seed * 0x9e3779b97f4a7c15ULL;
  for (size_t i = 0; i < kWords; ++i) page[i] = is_text && i % 8 != 0 ? seed : next_random(&state);
}

static void verify(size_t page) {
  uint64_t expected[kWords];
  generate(expected, seeds[page]);
  if (memcmp(expected, memory + page * kWords, kPageBytes) == 0) return;
  printf("page %zu of %zu is wrong\n", page, pages);
  _exit(1);
}

static void rewrite(size_t page) {
  verify(page);
  ++rewritten;
  if (file < 0) {
    generate(memory + page * kWords, seeds[page] = next_seed++);
    return;
  }
  seeds[page] = 1 + next_random(&random_state) % kFilePages;
  require(pread(file, memory + page * kWords, kPageBytes, (off_t)seeds[page] * kPageBytes) == kPageBytes, "pread");
}

static long long now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static void* keep_writing(void* unused) {
  for (long long before = now_ns();;) {
    pthread_mutex_lock(&mutex);
    for (long i = 0; i < labs(pages_per_ms); ++i) rewrite(next_random(&random_state) % pages);
    pthread_mutex_unlock(&mutex);
    const long long now = now_ns();
    if (now - before > longest_ns) longest_ns = now - before;
    before = now;
    if (pages_per_ms >= 0 || is_wanted) {
      const long long due = (now / 1000000 + 1) * 1000000;
      clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &(struct timespec){due / 1000000000, due % 1000000000}, nullptr);
    }
  }
  return unused;
}

static void start_writing(void) {
  pthread_t thread;
  require(pthread_create(&thread, nullptr, keep_writing, nullptr) == 0, "pthread_create");
}

static void* map(size_t count) {
  void* const at = mmap(nullptr, count * kPageBytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  require(at != MAP_FAILED, "mmap");
  return at;
}

static void create_file(const char* path) {
  file = open(path, O_RDWR | O_CREAT | O_TRUNC, 0600);
  for (uint64_t seed = 0, page[kWords]; seed <= kFilePages; ++seed) {
    generate(page, seed);
    require(write(file, page, kPageBytes) == kPageBytes, path);
  }
}

static long long fork_successor(void) {
  const pid_t child = fork();
  require(child >= 0, "fork");
  if (child == 0) {
    start_writing();
    return getpid();
  }
  int status = 0;
  require(waitpid(child, &status, 0) == child, "waitpid");
  _exit(status != 0);
}

static long long fork_clone(size_t one_in) {
  static int lifeline[2];
  if (lifeline_end < 0) {
    require(pipe(lifeline) == 0, "pipe");
    lifeline_end = lifeline[1];
  }
  next_seed += pages;
  const pid_t child = fork();
  require(child >= 0, "fork");
  if (child != 0) return child;
  close(lifeline_end);
  for (size_t page = (size_t)getpid() % one_in; page < pages; page += one_in) rewrite(page);
  printf("%d\n", getpid());
  require(read(lifeline[0], &one_in, 1) == 0, "read");
  for (size_t page = 0; page < pages; ++page) verify(page);
  _exit(0);
}

static long long is_wiped(void) {
  const pid_t child = fork();
  if (child == 0) _exit(memory[0] == 0);
  int status = 0;
  require(waitpid(child, &status, 0) == child, "waitpid");
  return WEXITSTATUS(status);
}

static void extend(size_t mib) {
  static size_t added;
  const size_t bytes = pages * kPageBytes + added;
  added += mib << 20;
  require(mremap(memory, bytes, pages * kPageBytes + added, 0) == memory, "mremap");
}

static long long obey(const char* command, const char* argument) {
  const size_t number = strtoul(argument, nullptr, 10);
  if (strcmp(command, "fork") == 0) return fork_successor();
  if (strcmp(command, "clone") == 0) return fork_clone(number);
  if (strcmp(command, "peak") == 0) {
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    return usage.ru_maxrss / 1024;
  }
  if (strcmp(command, "wiped") == 0) return is_wiped();
  if (strcmp(command, "wipe") == 0) require(madvise(memory, pages * kPageBytes, MADV_WIPEONFORK) == 0, "madvise");
  if (strcmp(command, "extend") == 0) extend(number);
  if (strcmp(command, "read") == 0) create_file(argument);
  if (strcmp(command, "grow") == 0) memset(map(number * kPagesPerMib), 1, number * kPagesPerMib * kPageBytes);
  for (size_t page = 0; strcmp(command, "check") == 0 && page < pages; ++page) verify(page);
  for (size_t page = 0; strcmp(command, "change") == 0 && page < pages; page += number) rewrite(page);
  for (size_t page = 0; strcmp(command, "free") == 0 && page < pages; page += number) {
    require(madvise(memory + page * kWords, kPageBytes, MADV_DONTNEED) == 0, "madvise");
    seeds[page] = 0;
  }
  return (long long)rewritten;
}

int main(int argc, char** argv) {
  if (argc != 4) return 2;
  setvbuf(stdout, nullptr, _IOLBF, 0);
  pages = strtoul(argv[1], nullptr, 10) * kPagesPerMib;
  pages_per_ms = strtol(argv[2], nullptr, 10);
  is_text = strcmp(argv[3], "text") == 0;
  seeds = map(pages / kWords + 1);
  memory = map(pages + kRoomPages);
  munmap(memory + pages * kWords, (size_t)kRoomPages * kPageBytes);
  for (size_t page = 0; page < pages; ++page) generate(memory + page * kWords, seeds[page] = next_seed++);
  start_writing();
  printf("%d\n", getpid());
  for (char line[4096]; fgets(line, sizeof line, stdin) != nullptr;) {
    const char* const command = strtok(line, " \n");
    const char* const argument = strtok(nullptr, "\n");
    if (strcmp(command, "pause") == 0) {
      printf("%.2f\n", (double)atomic_exchange(&longest_ns, 0) / 1e6);
      continue;
    }
    is_wanted = 1;
    pthread_mutex_lock(&mutex);
    const long long answer = obey(command, argument != nullptr ? argument : "");
    is_wanted = 0;
    pthread_mutex_unlock(&mutex);
    if (strcmp(command, "clone") != 0) printf("%lld\n", answer);
  }
  close(lifeline_end);
  for (int status = 0; wait(&status) > 0;)
    if (status != 0) return 1;
  return 0;
}
