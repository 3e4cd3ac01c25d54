// SPDX-License-Identifier: Apache-2.0
// A process ends while its other threads fork. No half-made child may stay behind and keep its pipe open.
#include <poll.h>

#include <array>

#include "tests/programs/program.h"

namespace {

std::atomic<int> forks{0};

void* keep_forking(void* /*unused*/) {
  for (;; ++forks) waitpid(child([] { return 0; }), nullptr, 0);
}

}  // namespace

int main() {
  constexpr int kRounds = 40;
  ready_and_wait();
  for (int round = 0; round < kRounds; ++round) {
    std::array<int, 2> ends{};
    CHECK_EQ(pipe(ends.data()), 0);
    const pid_t supervisor = child([&] {
      pthread_t thread{};
      for (int i = 0; i < 3; ++i) CHECK_EQ(pthread_create(&thread, nullptr, keep_forking, nullptr), 0);
      while (forks < 3 + round % 5) sched_yield();
      _exit(0);
      return 1;
    });
    close(ends[1]);
    EXPECT_END(supervisor, 0);
    pollfd end{ends[0], POLLIN, 0};
    CHECK_EQ(poll(&end, 1, 20'000), 1);
    close(ends[0]);
  }
  return 0;
}
