// SPDX-License-Identifier: Apache-2.0
// A program that has used a signalfd dies at once of a signal that it unblocks and sends to itself.
#include <sys/resource.h>
#include <sys/signalfd.h>

#include "tests/programs/program.h"

namespace {

template <typename End>
pid_t user_of_signalfd(const End& end) {
  return child([&] {
    const rlimit no_core{};
    CHECK_EQ(setrlimit(RLIMIT_CORE, &no_core), 0);
    sigset_t all;
    sigfillset(&all);
    CHECK_EQ(sigprocmask(SIG_BLOCK, &all, nullptr), 0);
    const int fd = signalfd(-1, &all, 0);
    CHECK_EQ(kill(getpid(), SIGTERM), 0);
    signalfd_siginfo info{};
    read_all(fd, &info, sizeof info);
    CHECK_EQ(sigprocmask(SIG_UNBLOCK, &all, nullptr), 0);
    end();
    return 0;
  });
}

}  // namespace

int main() {
  for (int round = 0; round < 2; ++round) {
    ready_and_wait();
    EXPECT_END(user_of_signalfd([] { CHECK_EQ(raise(SIGTERM), 0); }), -SIGTERM);
    EXPECT_END(user_of_signalfd([] { kill(getpid(), SIGTERM); }), -SIGTERM);
    EXPECT_END(user_of_signalfd([] { abort(); }), -SIGABRT);
  }
  return 0;
}
