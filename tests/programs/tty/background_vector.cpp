// SPDX-License-Identifier: Apache-2.0
// A background job stops with whichever call it uses its terminal, such as the `readv` of musl's streams. SIGTERM and
// SIGCONT then end it, as `kill %1` and `timeout` send them, before it can try the call again.
#include <sys/sendfile.h>
#include <sys/uio.h>

#include <array>

#include "tests/programs/terminal.h"

namespace {

enum class Way : char { read, readv, preadv2, sendfile, write, pwritev2, settings };

long use(const Pty& pty, Way way) {
  char byte = 0;
  const iovec one{&byte, 1};
  std::array<int, 2> ends{};
  switch (way) {
    case Way::read: return read(pty.slave, &byte, 1);
    case Way::readv: return readv(pty.slave, &one, 1);
    case Way::preadv2: return preadv2(pty.slave, &one, 1, -1, 0);
    case Way::sendfile: return pipe(ends.data()) == 0 ? sendfile(ends[1], pty.slave, nullptr, 1) : -1;
    case Way::write: return write(pty.slave, &byte, 1);
    case Way::pwritev2: return pwritev2(pty.slave, &one, 1, -1, 0);
    case Way::settings: return tcflush(pty.slave, TCIFLUSH);
  }
  return -1;
}

void check_stop(const Pty& pty, Way way) {
  const pid_t job = child([&] {
    CHECK_EQ(setpgid(0, 0), 0);
    on_signal(SIGTTIN, SIG_DFL);
    on_signal(SIGTTOU, SIG_DFL);
    ready_and_wait();
    return use(pty, way) < 0 ? errno : 0;
  });
  int status = 0;
  CHECK_EQ(waitpid(job, &status, WUNTRACED), job);
  if (way == Way::sendfile && WIFEXITED(status) && WEXITSTATUS(status) == EINVAL) return;  // Some kernels refuse it.
  if (!WIFSTOPPED(status)) FAIL("way %d: status %x", static_cast<int>(way), static_cast<unsigned>(status));
  CHECK_EQ(WSTOPSIG(status), way < Way::write ? SIGTTIN : SIGTTOU);
  CHECK_EQ(kill(job, SIGTERM), 0);
  CHECK_EQ(kill(job, SIGCONT), 0);
  CHECK_EQ(waitpid(job, &status, WUNTRACED), job);
  CHECK(WIFSIGNALED(status) && WTERMSIG(status) == SIGTERM);
}

}  // namespace

int main() {
  const Pty pty = open_pty();
  change_settings(pty.slave, [](termios& settings) { settings.c_lflag |= TOSTOP; });
  const pid_t leader = session_on(pty, [&] {
    for (const Way way : {Way::read, Way::readv, Way::preadv2, Way::sendfile, Way::write, Way::pwritev2, Way::settings})
      check_stop(pty, way);
    return 0;
  });
  EXPECT_END(leader, 0);
  return 0;
}
