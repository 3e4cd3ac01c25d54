// SPDX-License-Identifier: Apache-2.0
// Gives its threads guard regions as glibc 2.42 does. It answers each line of its input with a number.
#define _GNU_SOURCE
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <ucontext.h>
#include <unistd.h>

enum { kGuardInstall = 102, kPage = 4096, kThreads = 3 };

static char* guards[kThreads];

static void* wait_if(void* waits) {
  if (waits != nullptr) pause();
  return nullptr;
}

// The last thread ends, and the C library keeps its stack.
static int start_threads(void) {
  pthread_t thread = 0;
  for (int i = 0; i < kThreads; ++i) {
    pthread_attr_t attributes;
    void* stack = nullptr;
    size_t bytes = 0;
    pthread_create(&thread, nullptr, wait_if, i + 1 < kThreads ? (void*)guards : nullptr);
    pthread_getattr_np(thread, &attributes);
    pthread_attr_getstack(&attributes, &stack, &bytes);
    guards[i] = (char*)stack - kPage;
    if (mprotect(guards[i], kPage, PROT_READ | PROT_WRITE) != 0 || madvise(guards[i], kPage, kGuardInstall) != 0)
      return errno;
  }
  return pthread_join(thread, nullptr);
}

static int count_faults(void) {
  int faults = 0;
  for (int i = 0; i < kThreads; ++i) {
    int status = 0;
    if (fork() == 0) _exit(*(volatile char*)guards[i]);
    faults += wait(&status) > 0 && WIFSIGNALED(status);
  }
  return faults;
}

static void* new_page(void) { return mmap(nullptr, kPage, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0); }

// The function of a context returns into the C library, as one that the library has called does.
static int install_as_library(void) {
  static char stack[16 * kPage];
  ucontext_t back;
  ucontext_t call;
  getcontext(&call);
  call.uc_stack = (stack_t){.ss_sp = stack, .ss_size = sizeof stack};
  call.uc_link = &back;
  makecontext(&call, (void (*)(void))madvise, 3, new_page(), (long)kPage, (long)kGuardInstall);
  errno = 0;
  swapcontext(&back, &call);
  return errno;
}

int main(void) {
  setvbuf(stdout, nullptr, _IOLBF, 0);
  for (char line[80]; fgets(line, sizeof line, stdin) != nullptr;) {
    if (line[0] == 't') printf("%d\n", start_threads());
    if (line[0] == 'f') printf("%d\n", count_faults());
    if (line[0] == 'l') printf("%d\n", install_as_library());
    if (line[0] == 'o') printf("%d\n", madvise(new_page(), kPage, kGuardInstall));
  }
  return 0;
}
