// SPDX-License-Identifier: Apache-2.0
// For each line of its input, one thread toggles the protection of a shared page of the file "data" while others count
// in it. Their handler of SIGSEGV just has them try again.
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

enum { kThreads = 6, kSteps = 20, kPage = 4096 };

static atomic_long* count;

static void try_again(int /*signal*/) { sched_yield(); }

static void* add(void* unused) {
  for (int step = 0; step < kSteps; ++step) ++*count;
  return unused;
}

int main(void) {
  count = mmap(nullptr, kPage, PROT_READ | PROT_WRITE, MAP_SHARED, open("data", O_RDWR), 0);
  sigaction(SIGSEGV, &(struct sigaction){.sa_handler = try_again}, nullptr);
  puts("ready");
  fflush(stdout);
  for (long expected = 0; getchar() != EOF; fflush(stdout)) {
    pthread_t threads[kThreads];
    for (int each = 0; each < kThreads; ++each) pthread_create(&threads[each], nullptr, add, nullptr);
    while (*count < expected + kSteps) sched_yield();
    mprotect(count, kPage, PROT_READ);
    mprotect(count, kPage, PROT_READ | PROT_WRITE);
    for (int each = 0; each < kThreads; ++each) pthread_join(threads[each], nullptr);
    expected += (long)kThreads * kSteps;
    puts(*count == expected ? "equal" : "different");
  }
  return 0;
}
