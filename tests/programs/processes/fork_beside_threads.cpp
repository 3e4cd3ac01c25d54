// SPDX-License-Identifier: Apache-2.0
// A child finds in its files all that its memory says has been written, and has one working directory, whatever its
// parent's other threads do during the fork. A parent finds what its child of vfork has written, however that ends.
#include <sys/stat.h>

#include "tests/programs/program.h"

namespace {
constexpr int kRounds = 12;
std::atomic<bool> is_over{false};
std::atomic<long> written{0};
int log_fd;

long size_of(int fd) {
  struct stat status{};
  CHECK_EQ(fstat(fd, &status), 0);
  return status.st_size;
}

void compute_for(double duration) {
  for (const double end = seconds() + duration; seconds() < end;) {
  }
}

void* write_and_count(void*) {
  for (; !is_over; compute_for(0.0002)) written += write(log_fd, "x", 1);
  return nullptr;
}

void* change_directories(void*) {
  for (int turn = 0; !is_over; ++turn) {
    CHECK_EQ(chdir(turn % 2 == 0 ? "/usr/lib" : "/usr/bin"), 0);
    CHECK_ERRNO(access("no such name", F_OK), ENOENT);
    compute_for(0.0003);
  }
  return nullptr;
}

int compare_with_memory() {
  const long counted = written;
  CHECK(size_of(log_fd) >= counted);
  char asked[64] = {}, linked[64] = {};
  CHECK(getcwd(asked, sizeof asked) != nullptr && readlink("/proc/self/cwd", linked, sizeof linked - 1) > 0);
  CHECK(strcmp(asked, linked) == 0);
  return 0;
}

// The parent makes no call at first, because that would send its writes.
void fork_beside(void* (*work)(void*)) {
  pthread_t thread;
  is_over = false;
  CHECK_EQ(pthread_create(&thread, nullptr, work, nullptr), 0);
  for (int round = 0; round < kRounds; ++round) {
    const pid_t pid = child(compare_with_memory);
    compute_for(0.005);
    EXPECT_END(pid, 0);
  }
  is_over = true;
  CHECK_EQ(pthread_join(thread, nullptr), 0);
}

[[gnu::noinline]] void write_in_vfork(bool is_killed) {
  const long before = size_of(log_fd);
  const pid_t pid = vfork();  // NOLINT(bugprone-unsafe-functions)
  if (pid == 0) {
    if (write(log_fd, "x", 1) == 1 && is_killed) kill(getpid(), SIGTERM);  // NOLINT(clang-analyzer-unix.Vfork)
    _exit(0);
  }
  CHECK_EQ(size_of(log_fd), before + 1);
  CHECK_EQ(waitpid(pid, nullptr, 0), pid);
}
}  // namespace

int main() {
  log_fd = open("log", O_RDWR | O_CREAT | O_TRUNC, 0600);
  CHECK(log_fd >= 0 && chdir("/usr/lib") == 0);
  ready_and_wait();
  fork_beside(write_and_count);
  fork_beside(change_directories);
  for (int round = 0; round < kRounds; ++round) write_in_vfork(round % 2 == 0);
  return 0;
}
