// SPDX-License-Identifier: Apache-2.0
// A deputy's short time slice shows neither in the program nor in its threads, its children and what they execute.
#include <sched.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <string>
#include <thread>

#include "lib/abi/sched_attr.h"
#include "tests/programs/program.h"

namespace {

omig::SchedAttr attributes() {
  omig::SchedAttr own;
  CHECK_EQ(syscall(SYS_sched_getattr, 0, &own, sizeof own, 0), 0);
  return own;
}

void check_child(const char* program, omig::u64 slice_ns, int policy) {
  const pid_t child = fork();
  if (child == 0) {
    const sched_param none{};
    if (policy != SCHED_OTHER) CHECK_EQ(sched_setscheduler(0, policy, &none), 0);
    CHECK_EQ(attributes().slice_ns, slice_ns);
    _exit(execl(program, program, "--slice", std::to_string(slice_ns).c_str(), nullptr));
  }
  int status = -1;
  CHECK_EQ(waitpid(child, &status, 0), child);
  CHECK_EQ(status, 0);
}

}  // namespace

int main(int argc, char** argv) {
  if (argc == 3 && argv[1] == std::string("--slice")) return attributes().slice_ns == std::stoull(argv[2]) ? 0 : 1;
  for (const omig::u64 wanted_ns : {0, 5'000'000}) {
    const omig::SchedAttr request = attributes().with_slice(wanted_ns);
    CHECK_EQ(syscall(SYS_sched_setattr, 0, &request, 0), 0);
    const omig::u64 slice_ns = attributes().slice_ns;
    for (int round = 0; round < 3; ++round) {
      ready_and_wait();
      CHECK_EQ(attributes().slice_ns, slice_ns);
      std::thread([&] { CHECK_EQ(attributes().slice_ns, slice_ns); }).join();
      for (const int policy : {SCHED_OTHER, SCHED_IDLE}) check_child(argv[0], slice_ns, policy);
    }
  }
  return 0;
}
