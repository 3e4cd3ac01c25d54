// SPDX-License-Identifier: Apache-2.0
// The walls behind the filter. A guest's calls go home, so no guest can show that they stand: here a cell gets
// burglar.cpp in the engine's place, and no filter. What is planted belongs to the cell's own user, as under a user's
// homed.
#include <arpa/inet.h>
#include <fcntl.h>
#include <gtest/gtest.h>
#include <linux/keyctl.h>
#include <sched.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/resource.h>
#include <sys/shm.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <filesystem>
#include <fstream>

#include "homed/host/sandbox/sandbox.h"
#include "lib/abi/landlock.h"
#include "tests/unit/burglar.h"

namespace omig::test {
namespace {

class Burglary : public testing::Test {
 protected:
  void SetUp() override {
    ASSERT_NE(mkdtemp(directory_.data()), nullptr);
    std::ofstream(directory_ + "/secret") << "secret";
    const pid_t child = _Fork();
    if (child == 0) _exit(unshare(CLONE_NEWUSER) == 0 ? 0 : 1);
    int status = 1;
    waitpid(child, &status, 0);
    if (status != 0) GTEST_SKIP() << "no user namespaces here";
  }
  void TearDown() override { std::filesystem::remove_all(directory_); }

  // What it has got, in a cell or as its owner's plain child.
  std::string loot(bool in_cell) {
    int ends[2];
    EXPECT_EQ(pipe2(ends, O_CLOEXEC), 0);
    const pid_t owner = _Fork();
    if (owner == 0) be_owner(in_cell, ends[1]);
    close(ends[1]);
    std::string words;
    for (char letter; read(ends[0], &letter, 1) == 1;) words += letter;
    close(ends[0]);
    waitpid(owner, nullptr, 0);
    return words;
  }

 private:
  template <class Address>
  static void listen_at(int family, Address* address) {
    const int fd = socket(family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    auto* const any = reinterpret_cast<sockaddr*>(address);
    any->sa_family = static_cast<sa_family_t>(family);
    socklen_t bytes = sizeof *address;
    if (bind(fd, any, bytes) != 0 || listen(fd, 8) != 0 || getsockname(fd, any, &bytes) != 0) _exit(1);
  }

  void plant(Tips* tips) const {
    setsid();
    prctl(PR_SET_PTRACER, PR_SET_PTRACER_ANY);
    prctl(PR_SET_TIMERSLACK, kOwnersTimerSlack_ns);
    setenv(kSecretVariable, "secret", 1);
    tips->owner = getpid();
    tips->owners_tips = tips;
    (directory_ + "/secret").copy(tips->file, sizeof tips->file - 1);
    for (const int fd : kForgottenFds) dup2(open(tips->file, O_RDONLY | O_CLOEXEC), fd);
    (directory_ + "/socket").copy(tips->named.sun_path, sizeof tips->named.sun_path - 1);
    directory_.copy(tips->abstract.sun_path + 1, sizeof tips->abstract.sun_path - 1);
    tips->tcp.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    listen_at(AF_UNIX, &tips->named);
    listen_at(AF_UNIX, &tips->abstract);
    listen_at(AF_INET, &tips->tcp);
    tips->shared_memory = shmget(IPC_PRIVATE, 1, 0666);
    shmat(tips->shared_memory, nullptr, 0);
    shmctl(tips->shared_memory, IPC_RMID, nullptr);  // it ends with us, and can be attached until then
    syscall(SYS_keyctl, KEYCTL_JOIN_SESSION_KEYRING, nullptr);
    tips->key = syscall(SYS_add_key, "user", "omig-test", "secret", 6, KEY_SPEC_SESSION_KEYRING);
  }

  static void run_in_cell(Fd burglar, const std::vector<int>& fds) {
    const host::SandboxPrograms programs{std::move(host::SandboxPrograms::open().value().stub), std::move(burglar)};
    const auto factory = host::SandboxFactory::start(programs, {}).value();
    const auto sandbox = factory->take().value();
    if (const Expected<> started = sandbox->start_guest(HomeTid{2}, "", fds); !started)
      throw std::runtime_error(started.error().message);
    while (ptrace(PTRACE_CONT, sandbox->guest(), 0, 0) == 0) waitpid(sandbox->guest(), nullptr, __WALL);
  }

  static void run_plainly(const Fd& burglar, const std::vector<int>& fds) {
    const pid_t child = _Fork();
    if (child == 0) {
      for (size_t i = 0; i < fds.size(); ++i) dup2(fds[i], kTips + static_cast<int>(i));
      const char* const arguments[] = {"burglar", nullptr};
      fexecve(burglar.get(), const_cast<char* const*>(arguments), environ);
      _exit(1);
    }
    waitpid(child, nullptr, 0);
  }

  [[noreturn]] void be_owner(bool in_cell, int loot) const {
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGUSR1);
    sigprocmask(SIG_BLOCK, &signals, nullptr);
    const int priority = getpriority(PRIO_PROCESS, 0);
    Tips tips;
    plant(&tips);
    const std::vector<int> fds{memfd_create("tips", MFD_CLOEXEC), loot, open(directory_.c_str(), O_PATH | O_CLOEXEC),
                               socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0),
                               socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)};
    if (write(fds.front(), &tips, sizeof tips) != sizeof tips) _exit(1);
    const auto path = std::filesystem::read_symlink("/proc/self/exe").replace_filename("burglar");
    Fd burglar(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    try {
      in_cell ? run_in_cell(std::move(burglar), fds) : run_plainly(burglar, fds);
    } catch (const std::exception& error) {
      dprintf(loot, "%s ", error.what());
    }
    sigpending(&signals);
    if (sigismember(&signals, SIGUSR1) != 0) dprintf(loot, "group-signal ");
    if (getpriority(PRIO_PROCESS, 0) != priority) dprintf(loot, "group-priority ");
    _exit(0);
  }

  std::string directory_ = "/tmp/omig-burglary-XXXXXX";
};

TEST_F(Burglary, WithoutACellItGetsEverything) {
  const bool has_keys = syscall(SYS_keyctl, KEYCTL_GET_KEYRING_ID, KEY_SPEC_USER_KEYRING, 1) > 0;
  if (!has_keys) GTEST_SKIP() << "no keyrings here";
  if (getpriority(PRIO_PROCESS, 0) == 19) GTEST_SKIP() << "nobody can make us nicer";
  EXPECT_EQ(loot(false),
            "process memory descriptor descriptor environment file proc named-socket abstract-socket tcp shared-memory "
            "key timer-slack leaked-directory leaked-tcp-socket leaked-unix-socket user-namespace done group-signal "
            "group-priority ");
}

// What was left in it only Landlock stands against, as far as this kernel's goes.
TEST_F(Burglary, InACellItGetsNothing) {
  const long landlock = abi::landlock_version();
  std::string unguarded;
  if (landlock < 1) unguarded += "leaked-directory ";
  if (landlock < 4) unguarded += "leaked-tcp-socket ";
  if (landlock < 6) unguarded += "leaked-unix-socket ";
  EXPECT_EQ(loot(true), unguarded + "done ");
}

}  // namespace
}  // namespace omig::test
