// SPDX-License-Identifier: Apache-2.0
// A background job stops when it reads its terminal with `readv`, as musl's streams do.
#include <sys/uio.h>

#include "tests/programs/terminal.h"

int main() {
  const Pty pty = open_pty();
  const pid_t leader = session_on(pty, [&] {
    const pid_t job = child([&] {
      CHECK_EQ(setpgid(0, 0), 0);
      on_signal(SIGTTIN, SIG_DFL);
      ready_and_wait();
      char byte = 0;
      const iovec one{&byte, 1};
      return static_cast<int>(readv(pty.slave, &one, 1));
    });
    int status = 0;
    CHECK_EQ(waitpid(job, &status, WUNTRACED), job);
    CHECK(WIFSTOPPED(status) && WSTOPSIG(status) == SIGTTIN);
    CHECK_EQ(kill(job, SIGKILL), 0);
    EXPECT_END(job, -SIGKILL);
    return 0;
  });
  EXPECT_END(leader, 0);
  return 0;
}
