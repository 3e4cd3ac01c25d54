// SPDX-License-Identifier: Apache-2.0
// Threads change descriptors at the same moment. Each function returns in how many rounds that went wrong.
#define _GNU_SOURCE  // NOLINT(bugprone-reserved-identifier)
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

static atomic_int published, is_over;
static pthread_barrier_t turn;

static int open_log(const char* path) { return open(path, O_RDWR | O_CREAT | O_APPEND, 0600); }

static void* rotate(void* unused) {
  while (!is_over) close(atomic_exchange(&published, open_log("log")));
  return unused;
}

int count_children_without_the_log(int rounds) {
  pthread_t other;
  published = open_log("log");
  if (pthread_create(&other, nullptr, rotate, nullptr) != 0) return -1;
  int wrong = 0;
  for (int status = 0; rounds-- > 0; wrong += status != 0) {
    if (fork() == 0) _exit(write(published, "x", 1) != 1);
    wait(&status);
  }
  is_over = 1;
  pthread_join(other, nullptr);
  return wrong;
}

// The host gives out no number while this is at home, so the other threads' calls go there too.
static void* await_writer(void* unused) {
  close(open("fifo", O_RDONLY));
  return unused;
}

static void* replace(void* source) {
  while (pthread_barrier_wait(&turn), !is_over) {
    dup2(*(int*)source, published);
    pthread_barrier_wait(&turn);
  }
  return nullptr;
}

// The first write is posted, and home executes the second.
int count_split_writes(int rounds) {
  int files[] = {open_log("first"), open_log("second")};
  published = dup(files[0]);
  pthread_t threads[3];
  mkfifo("fifo", 0600);
  pthread_barrier_init(&turn, nullptr, 3);
  pthread_create(&threads[2], nullptr, await_writer, nullptr);
  for (int each = 0; each < 2; ++each) pthread_create(&threads[each], nullptr, replace, &files[each]);
  int wrong = 0;
  while (rounds-- > 0) {
    pthread_barrier_wait(&turn);
    pthread_barrier_wait(&turn);
    const off_t before = lseek(files[0], 0, SEEK_END);
    const ssize_t written = write(published, "a", 1) + pwritev2(published, &(struct iovec){"b", 1}, 1, -1, RWF_APPEND);
    wrong += written != 2 || lseek(files[0], 0, SEEK_END) - before == 1;
  }
  is_over = 1;
  pthread_barrier_wait(&turn);
  close(open("fifo", O_WRONLY));
  for (int each = 0; each < 3; ++each) pthread_join(threads[each], nullptr);
  return wrong;
}
