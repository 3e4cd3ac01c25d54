// SPDX-License-Identifier: Apache-2.0
// membarrier(2) works for who has registered for it, before and after a move, as libraries for read-copy-update and
// garbage collectors rely on: they abort when it fails.
#include <linux/membarrier.h>
#include <sys/syscall.h>

#include "tests/programs/program.h"

namespace {
long membarrier(int command) { return syscall(SYS_membarrier, command, 0, 0); }

struct Kind {
  int registers, command;
};
constexpr Kind kKinds[] = {
    {MEMBARRIER_CMD_REGISTER_PRIVATE_EXPEDITED, MEMBARRIER_CMD_PRIVATE_EXPEDITED},
    {MEMBARRIER_CMD_REGISTER_PRIVATE_EXPEDITED_SYNC_CORE, MEMBARRIER_CMD_PRIVATE_EXPEDITED_SYNC_CORE},
    {MEMBARRIER_CMD_REGISTER_PRIVATE_EXPEDITED_RSEQ, MEMBARRIER_CMD_PRIVATE_EXPEDITED_RSEQ},
};

// Only Linux 6.3 and later can be asked, and the list of commands is that of the visited kernel.
void check_registrations(long supported_at_home, long expected) {
  constexpr int kGetRegistrations = 512;
  if ((supported_at_home & membarrier(MEMBARRIER_CMD_QUERY) & kGetRegistrations) != 0)
    CHECK_EQ(membarrier(kGetRegistrations), expected);
}
}  // namespace

int main() {
  const long supported = membarrier(MEMBARRIER_CMD_QUERY);
  CHECK(supported >= 0);
  long registered = 0;
  for (const Kind& kind : kKinds) {
    if ((supported & kind.registers) == 0) continue;
    CHECK_EQ(membarrier(kind.registers), 0);
    registered |= kind.registers;
    ready_and_wait();
    for (const Kind& before : kKinds)
      if ((registered & before.registers) != 0) CHECK_EQ(membarrier(before.command), 0);
    check_registrations(supported, registered);
    EXPECT_END(child([&] { return membarrier(kind.command) == 0 ? 0 : 1; }), 0);
  }
  CHECK_EQ(membarrier(MEMBARRIER_CMD_REGISTER_GLOBAL_EXPEDITED), 0);
  ready_and_wait();
  check_registrations(supported, registered | MEMBARRIER_CMD_REGISTER_GLOBAL_EXPEDITED);
  return 0;
}
