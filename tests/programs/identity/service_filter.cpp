// SPDX-License-Identifier: Apache-2.0
// libomig.so does not call mincore, for which systemd's `SystemCallFilter=@system-service` kills a process.
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>

#include <array>

#include "tests/programs/program.h"

int main() {
  ready_and_wait();
  const pid_t service = child([] {
    std::array<sock_filter, 4> rules{{{BPF_LD | BPF_W | BPF_ABS, 0, 0, offsetof(seccomp_data, nr)},
                                      {BPF_JMP | BPF_JEQ | BPF_K, 0, 1, SYS_mincore},
                                      {BPF_RET | BPF_K, 0, 0, SECCOMP_RET_KILL_PROCESS},
                                      {BPF_RET | BPF_K, 0, 0, SECCOMP_RET_ALLOW}}};
    const sock_fprog filter{rules.size(), rules.data()};
    CHECK_EQ(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
    CHECK_EQ(prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter), 0);
    rusage usage{};
    CHECK_EQ(getrusage(RUSAGE_SELF, &usage), 0);
    return execl("/bin/true", "true", nullptr);
  });
  EXPECT_END(service, 0);
  return 0;
}
