// SPDX-License-Identifier: Apache-2.0
// Threads read a file in which another process raises the first word of each page to the next number, from the first
// page to the last. So no page can be behind a later page that was read before it, or behind its own past.
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum { kPages = 1024, kWordsInPage = 512, kBytes = kPages * 4096, kThreads = 2 };

static int file;
static _Atomic long* rounds;  // It is in another file.
static _Atomic int is_over;

static const volatile long* map(void) { return mmap(nullptr, kBytes, PROT_READ, MAP_SHARED, file, 0); }

static void ignore(int number) { (void)number; }

static void* check(void* lasting) {
  long seen[kPages] = {0};
  while (!is_over) {
    const volatile long* const words = lasting ? lasting : map();
    long least = 0;
    if (pread(file, &least, sizeof least, kBytes - 4096) != sizeof least) exit(2);
    // The early pages are read first, so that there is something to be outdated.
    for (int page = 0; page < kPages / 8; ++page) (void)words[page * kWordsInPage];
    for (int page = kPages - 1; page >= 0; --page) {
      const long now = words[page * kWordsInPage];
      if (now < least || now < seen[page]) {
        printf("page %d has %ld after %ld, and a later one had %ld\n", page, now, seen[page], least);
        exit(1);
      }
      least = seen[page] = now;
    }
    if (random() % 2) ++*rounds;  // Replicas keep their pages if an access ends them, and not if a call does.
    if (!lasting) munmap((void*)words, kBytes);
    if (write(1, "\n", 1) != 1) exit(2);
    usleep(100000);  // A guest that did nothing but read would be sent home.
  }
  return nullptr;
}

int main(void) {
  pthread_t threads[kThreads];
  signal(SIGUSR1, ignore);
  file = open("data", O_RDONLY);
  const int counter = open("rounds", O_RDWR | O_CREAT, 0600);
  if (ftruncate(counter, sizeof *rounds) != 0) return 2;
  rounds = mmap(nullptr, sizeof *rounds, PROT_READ | PROT_WRITE, MAP_SHARED, counter, 0);
  void* const lasting = (void*)map();
  if (write(1, "ready\n", 6) != 6 || getchar() == EOF) return 2;
  for (int i = 0; i < kThreads; ++i) pthread_create(&threads[i], nullptr, check, i == 0 ? lasting : nullptr);
  getchar();
  is_over = 1;
  for (int i = 0; i < kThreads; ++i) pthread_join(threads[i], nullptr);
}
