// SPDX-License-Identifier: Apache-2.0
// A program for test_ordinary.py. It carries out each line of its input, and answers with one line.
#define _GNU_SOURCE
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static pthread_barrier_t barrier;
static pthread_t threads[8192];
static long started;

static void* wait_at_barrier(void* unused) {
  pthread_barrier_wait(&barrier);
  return access("/", F_OK) == 0 && getppid() > 0 ? unused : &barrier;
}

static long start(long count) {
  pthread_attr_t attributes;
  pthread_attr_init(&attributes);
  if (count > 100) pthread_attr_setstacksize(&attributes, 65536);
  pthread_barrier_init(&barrier, nullptr, count + 1);
  started = 0;
  while (started < count && pthread_create(&threads[started], &attributes, wait_at_barrier, nullptr) == 0) ++started;
  return started;
}

static long join(void) {
  long good = 0;
  pthread_barrier_wait(&barrier);
  for (long i = 0; i < started; ++i) {
    void* result = &barrier;
    good += pthread_join(threads[i], &result) == 0 && result == nullptr;
  }
  pthread_barrier_destroy(&barrier);
  return good;
}

// Neighbours differ in their protection, so that they do not merge.
static long fill_mappings(long spare) {
  static char* last[64];
  long count = 0;
  for (char* page; (page = mmap(nullptr, 4096, count % 2, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)) != MAP_FAILED; ++count)
    last[count % 64] = page;
  for (long i = 1; i <= spare; ++i) munmap(last[(count - i) % 64], 4096);
  return spare;
}

__attribute__((noinline)) long burn(long ms) {
  for (const clock_t end = clock() + ms * (CLOCKS_PER_SEC / 1000); clock() < end;)
    for (volatile int i = 0; i < 3000000; ++i) continue;
  return ms;
}

int main(void) {
  char line[80] = "";
  // A sanitizer maps memory for the first wait. So early, that would fill any hole that libomig.so has left.
  if (start(2) != 2 || join() != 2) return 1;
  setvbuf(stdout, nullptr, _IOLBF, 0);
  puts("ready");
  while (fgets(line, sizeof line, stdin) != nullptr) {
    const long number = strtol(strchr(line, ' '), nullptr, 10);
    if (line[0] == 's') printf("%ld\n", start(number));
    if (line[0] == 'j') printf("%ld\n", join());
    if (line[0] == 'f') printf("%ld\n", fill_mappings(number));
    if (line[0] == 'b') printf("%ld\n", burn(number));
  }
  return 0;
}
