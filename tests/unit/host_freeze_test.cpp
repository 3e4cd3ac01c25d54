// SPDX-License-Identifier: Apache-2.0
// What a freeze leaves behind when its move fails.
#include <fmt/format.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <thread>

#include "homed/host/ptrace/freeze.h"
#include "homed/host/ptrace/proc.h"
#include "tests/system/wait.h"

namespace omig::host {
namespace {

// A child in a long poll, frozen. It ends with the poll's errno.
class FrozenInPoll : public testing::Test {
 protected:
  static constexpr u64 kWait_ms = 30'000;
  struct Call {
    long nr = -1;
    u64 third = 0;
  };

  void SetUp() override {
    if (read_file("/proc/self/sched").empty()) GTEST_SKIP() << "this kernel does not tell since when a thread waits";
    child_ = fork();
    ASSERT_GE(child_, 0);
    if (child_ == 0) {
      cpu_set_t one{};  // on another CPU the kernel would forget when it fell asleep
      CPU_SET(static_cast<size_t>(sched_getcpu()), &one);
      sched_setaffinity(0, sizeof one, &one);
      signal(SIGUSR1, [](int) {});
      _exit(wait() < 0 ? errno : 0);
    }
    ASSERT_TRUE(test::wait_until([&] { return blocked_in().nr == call_; }));
    poll(nullptr, 0, 50);  // what it has waited
    const Expected<> captured =
        frozen_->freeze(child_, std::chrono::seconds(10)).and_then([&] { return frozen_->capture({}); });
    ASSERT_TRUE(captured) << captured.error().message;
    ASSERT_NE(frozen_->threads()[0].sleep_deadline_ns, 0u);
  }
  void TearDown() override {
    frozen_.reset();
    if (child_ > 0 && kill(child_, SIGKILL) == 0) waitpid(child_, nullptr, 0);
  }
  long wait() const {
    epoll_event event;
    return call_ == SYS_poll ? syscall(call_, nullptr, 0, kWait_ms)
                             : syscall(call_, epoll_create1(0), &event, 1, kWait_ms);
  }
  int end_after_a_signal() {
    kill(child_, SIGUSR1);
    frozen_.reset();
    siginfo_t end{};
    waitid(P_PID, static_cast<id_t>(child_), &end, WEXITED | WNOWAIT);
    return end.si_status;
  }
  Call blocked_in() const {
    Call call;
    if (task_state(child_) == 'S')
      sscanf(read_file(fmt::format("/proc/{}/syscall", child_)).c_str(), "%ld %*x %*x %lx", &call.nr, &call.third);
    return call;
  }

  long call_ = SYS_poll;
  pid_t child_ = 0;
  std::optional<FrozenProcess> frozen_{std::in_place};
};

TEST_F(FrozenInPoll, TheNextMoverSeesWhatIsLeft) {
  frozen_.reset();
  ASSERT_TRUE(test::wait_until([&] { return blocked_in().nr >= 0; }));
  EXPECT_EQ(blocked_in().nr, SYS_poll);
  EXPECT_LT(blocked_in().third, kWait_ms);
}

TEST_F(FrozenInPoll, ASignalMeanwhileEndsIt) { EXPECT_EQ(end_after_a_signal(), EINTR); }

// One of the calls that the kernel does not restart after a stop.
struct FrozenInEpoll : FrozenInPoll {
  FrozenInEpoll() { call_ = SYS_epoll_wait; }
};

TEST_F(FrozenInEpoll, ItWaitsOn) {
  frozen_.reset();
  EXPECT_TRUE(test::wait_until([&] { return blocked_in().nr == SYS_epoll_wait; }));
}

TEST_F(FrozenInEpoll, ASignalMeanwhileEndsIt) { EXPECT_EQ(end_after_a_signal(), EINTR); }

// The kernel leaves a thread so when it goes on from a stop, until it has executed one instruction.
TEST_F(FrozenInPoll, APreparedRestartCountsAsTheInterruptedCall) {
  user_regs_struct regs = frozen_->threads()[0].regs;
  ASSERT_EQ(regs.rax, u64{SYS_poll});
  const u64 call_at = regs.rip;
  regs.rax = SYS_restart_syscall;
  enter_prepared_restart(child_, &regs);
  EXPECT_EQ(static_cast<long>(regs.rax), kRestartBlock);
  EXPECT_EQ(regs.orig_rax, u64{SYS_restart_syscall});
  EXPECT_EQ(regs.rip, call_at + 2);

  regs.rax = SYS_restart_syscall;  // Behind the instruction, this is the call's result.
  enter_prepared_restart(child_, &regs);
  EXPECT_EQ(regs.rax, u64{SYS_restart_syscall});
}

// The execve waits for a thread that a tracer has not collected, and PTRACE_SEIZE waits for the execve.
TEST(Freeze, GivesUpOnAnExecThatWaitsForATracer) {
  int go[2];
  ASSERT_EQ(pipe(go), 0);
  const pid_t child = fork();
  if (child == 0) {
    std::thread(pause).detach();
    char byte = 0;
    if (read(go[0], &byte, 1) == 1) execl("/bin/true", "true", nullptr);
    _exit(1);
  }
  ASSERT_TRUE(test::wait_until([&] { return read_tasks(child).size() == 2; }));
  const pid_t second = read_tasks(child).back();
  std::thread([&] {
    ASSERT_EQ(ptrace(PTRACE_SEIZE, second, 0, 0), 0);
    ASSERT_EQ(write(go[1], "x", 1), 1);
    ASSERT_TRUE(test::wait_until([&] { return has_ended(child, second); }));
    const Expected<> frozen = FrozenProcess().freeze(child, kFreezeLimit);
    ASSERT_FALSE(frozen);
    EXPECT_EQ(frozen.error().code, ErrorCode::busy) << frozen.error().message;
  }).join();
  int status = -1;
  EXPECT_EQ(waitpid(child, &status, 0), child);
  EXPECT_EQ(status, 0) << "the end of the tracing thread lets the execve go on";
  close(go[0]), close(go[1]);
}

}  // namespace
}  // namespace omig::host
