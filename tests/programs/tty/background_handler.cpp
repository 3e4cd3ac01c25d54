// SPDX-License-Identifier: Apache-2.0
// A background job that handles SIGTTIN and SIGTTOU gets them instead of using its terminal. Its read would otherwise
// fail with EIO, and it would change the settings under the shell.
#include "tests/programs/terminal.h"

namespace {

enum class Use { plain_write, stopped_write, setting, read };
volatile sig_atomic_t caught = 0;

void note(int signal) { caught = signal; }

long use_terminal(Use use, int fd) {
  termios settings{};
  CHECK_EQ(tcgetattr(fd, &settings), 0);
  settings.c_cc[VINTR] = 7;
  char byte = 'x';
  if (use == Use::setting) return ioctl(fd, TCSETS, &settings);
  return use == Use::read ? read(fd, &byte, 1) : write(fd, &byte, 1);
}

int job(Use use, int fd) {
  CHECK_EQ(setpgid(0, 0), 0);
  on_signal(SIGTTIN, note);
  on_signal(SIGTTOU, note);
  ready_and_wait();
  const long result = use_terminal(use, fd);
  if (use == Use::plain_write) {
    CHECK_EQ(result, 1);
    CHECK_EQ(caught, 0);
  } else {
    CHECK(result == -1 && errno == EINTR);
    CHECK_EQ(caught, use == Use::read ? SIGTTIN : SIGTTOU);
  }
  return 0;
}

}  // namespace

int main() {
  const Pty pty = open_pty();
  const pid_t leader = session_on(pty, [&] {
    for (const Use use : {Use::plain_write, Use::stopped_write, Use::setting, Use::read}) {
      if (use == Use::stopped_write) change_settings(pty.slave, [](termios& settings) { settings.c_lflag |= TOSTOP; });
      const pid_t pid = child([&] { return job(use, pty.slave); });
      EXPECT_END(pid, 0);
    }
    expect_bytes(pty.master, "x");
    change_settings(pty.slave, [](termios& settings) { CHECK(settings.c_cc[VINTR] != 7); });
    return 0;
  });
  EXPECT_END(leader, 0);
  return 0;
}
