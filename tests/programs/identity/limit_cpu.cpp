// SPDX-License-Identifier: Apache-2.0
// A child has the whole limit of CPU time, however much of it its parent has used; and setting a limit takes
// nothing of it.
#include <sys/resource.h>

#include "tests/programs/program.h"

namespace {
constexpr rlimit kLimit = {2, 2};

void compute_until(double cpu_s) {
  while (seconds(CLOCK_PROCESS_CPUTIME_ID) < cpu_s) {
  }
}
}  // namespace

int main() {
  CHECK_EQ(setrlimit(RLIMIT_CPU, &kLimit), 0);
  compute_until(1.1);
  ready_and_wait();
  const pid_t pid = child([] {
    compute_until(1.1);
    CHECK_EQ(setrlimit(RLIMIT_CPU, &kLimit), 0);
    compute_until(1.3);
    return 21;
  });
  EXPECT_END(pid, 21);
  return 0;
}
