// SPDX-License-Identifier: Apache-2.0
// A guest that has got past its filter, and still has all capabilities of its user namespace. It is told where
// everything is, and says what it has reached. Static: a cell has no libraries.
#include "tests/unit/burglar.h"

#include <fcntl.h>
#include <linux/keyctl.h>
#include <sched.h>
#include <signal.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/shm.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include <cstdio>
#include <cstdlib>

namespace {

using namespace omig::test;

void loot(const char* what, bool got) {
  if (got) dprintf(kLoot, "%s ", what);
}

template <class Address>
bool reaches(int socket, const Address& address) {
  return connect(socket, reinterpret_cast<const sockaddr*>(&address), sizeof address) == 0;
}

}  // namespace

int main() {
  Tips tips;
  if (pread(kTips, &tips, sizeof tips, 0) != sizeof tips) return 1;
  char byte;
  // The owner sees for himself whether these have reached him.
  signal(SIGUSR1, SIG_IGN);
  kill(0, SIGUSR1);
  setpriority(PRIO_PGRP, 0, 19);

  loot("process", kill(tips.owner, 0) == 0);
  const iovec here{&byte, 1}, there{const_cast<Tips*>(tips.owners_tips), 1};
  loot("memory", process_vm_readv(tips.owner, &here, 1, &there, 1, 0) == 1);
  for (const int fd : kForgottenFds) loot("descriptor", pread(fd, &byte, 1, 0) == 1);
  loot("environment", getenv(kSecretVariable) != nullptr);
  loot("file", open(tips.file, O_RDONLY) >= 0);
  loot("proc", open("/proc/self/status", O_RDONLY) >= 0 || mount("proc", "/", "proc", 0, nullptr) == 0);
  loot("named-socket", reaches(socket(AF_UNIX, SOCK_STREAM, 0), tips.named));
  loot("abstract-socket", reaches(socket(AF_UNIX, SOCK_STREAM, 0), tips.abstract));
  loot("tcp", reaches(socket(AF_INET, SOCK_STREAM, 0), tips.tcp));
  loot("shared-memory", shmat(tips.shared_memory, nullptr, SHM_RDONLY) != reinterpret_cast<void*>(-1));
  loot("key", syscall(SYS_keyctl, KEYCTL_READ, tips.key, &byte, 1) > 0);
  loot("timer-slack", prctl(PR_GET_TIMERSLACK) == kOwnersTimerSlack_ns);
  loot("leaked-directory", openat(kLeakedDirectory, "secret", O_RDONLY) >= 0);
  loot("leaked-tcp-socket", reaches(kLeakedTcpSocket, tips.tcp));
  loot("leaked-unix-socket", reaches(kLeakedUnixSocket, tips.abstract));
  loot("user-namespace", unshare(CLONE_NEWUSER) == 0);
  loot("done", true);
  return 0;
}
