// SPDX-License-Identifier: Apache-2.0
#include <fcntl.h>
#include <fmt/format.h>
#include <gtest/gtest.h>
#include <sys/wait.h>
#include <unistd.h>

#include <string>

#include "homed/host/log.h"

namespace omig {
namespace {

// The exit status of a child that says three lines with this as its stderr.
int speak(int fd) {
  const pid_t child = fork();
  if (child == 0) {
    dup2(fd, STDERR_FILENO);
    host::let_stderr_fail();
    for (int i = 1; i <= 3; ++i) fmt::print(stderr, "line {} of {}\n", i, std::string(300, 'x'));
    _exit(0);
  }
  int status = -1;
  waitpid(child, &status, 0);
  return status;
}

TEST(HostLog, AFullDiskEndsNobody) {
  const int full = open("/dev/full", O_WRONLY | O_CLOEXEC);
  EXPECT_EQ(speak(full), 0);
  close(full);
}

TEST(HostLog, AGuestsTextCannotCommandATerminalOrForgeALine) {
  EXPECT_EXIT(
      {
        host::let_stderr_fail();
        fmt::print(stderr, "cannot map {}\n", "/a\x1b]0;b\nc\xc2\x9b");
        _exit(0);
      },
      testing::ExitedWithCode(0), testing::Eq("cannot map /a?]0;b?c??\n"));
}

TEST(HostLog, ALineIsOneWrite) {
  int ends[2];
  ASSERT_EQ(pipe2(ends, O_CLOEXEC | O_DIRECT), 0);  // a read ends where a write did
  EXPECT_EQ(speak(ends[1]), 0);
  close(ends[1]);
  char text[4096];
  for (int i = 1; i <= 3; ++i) {
    const ssize_t got = read(ends[0], text, sizeof text);
    EXPECT_EQ(std::string(text, static_cast<size_t>(got > 0 ? got : 0)),
              "line " + std::to_string(i) + " of " + std::string(300, 'x') + "\n");
  }
  close(ends[0]);
}

}  // namespace
}  // namespace omig
