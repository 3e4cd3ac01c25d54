// SPDX-License-Identifier: Apache-2.0
// Pages of a frozen process: all of them, or the word that it was not all.
#include <gtest/gtest.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/wait.h>

#include <cstring>

#include "homed/host/memory/pages.h"

namespace omig::host {
namespace {

TEST(HostPages, OfAProcessThatIsKilledMeanwhileAreNoImage) {
  constexpr u64 kBytes = 4 << 20;
  void* const memory = mmap(nullptr, kBytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  memset(memory, 'x', kBytes);
  const pid_t child = fork();
  if (child == 0) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    ptrace(PTRACE_TRACEME, 0, 0, 0);
    kill(getpid(), SIGSTOP);
    _exit(0);
  }
  munmap(memory, kBytes);
  ASSERT_EQ(waitpid(child, nullptr, WUNTRACED), child);
  const u64 at = reinterpret_cast<u64>(memory);
  const image::Vma vma{.start = at, .end = at + kBytes, .prot = PROT_READ | PROT_WRITE};
  const std::vector<bool> no_files;
  for (const bool killed : {false, true}) {
    RunTarget sink([&](u64 address, std::span<u8>) {
      if (killed && address == at) kill(child, SIGKILL), waitpid(child, nullptr, 0);
      return true;
    });
    PageStatistics sent;
    Ranges guards;
    EXPECT_EQ(send_pages(child, {{&vma, 1}, no_files}, sink, &sent, &guards), !killed);
    EXPECT_EQ(sent.bytes == kBytes, !killed);
  }
}

}  // namespace
}  // namespace omig::host
