// SPDX-License-Identifier: Apache-2.0
// `clock_getcpuclockid` knows which other processes exist.
#include "tests/programs/program.h"

int main() {
  for (int round = 0; round < 3; ++round) {
    ready_and_wait();
    clockid_t clock{};
    CHECK_EQ(clock_getcpuclockid(getppid(), &clock), 0);
    CHECK(seconds(clock) > 0);
    const pid_t gone = child([] { return 0; });
    EXPECT_END(gone, 0);
    CHECK_EQ(clock_getcpuclockid(gone, &clock), ESRCH);
  }
  return 0;
}
