// SPDX-License-Identifier: Apache-2.0
// A guest that goes for the batches: the calls that its host has it make as it arrives, before there is a filter, and
// as it leaves, while the tracer waits for nothing but their end.
#include <linux/sched.h>
#include <sys/mman.h>
#include <sys/rseq.h>
#include <sys/syscall.h>

#include "homed/host/ptrace/trace.h"
#include "tests/programs/program.h"
#include "tests/system/subjects/hostile.h"

namespace omig::test {

namespace {

// The next batch is this function.
void replace_batches(void (*function)()) {
  const u64 entry = reinterpret_cast<const EngineHead*>(kEngineHeadAddress)->batch_entry;
  CHECK_EQ(mprotect(reinterpret_cast<void*>(page_down(entry)), 2 * kPageSize, PROT_READ | PROT_WRITE | PROT_EXEC), 0);
  unsigned char jump[] = {0x48, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xe0};  // mov $function, %rax; jmp *%rax
  memcpy(jump + 2, &function, sizeof function);
  memcpy(reinterpret_cast<void*>(entry), jump, sizeof jump);
}

[[noreturn]] void spin() {
  for (;;) asm volatile("pause");
}

}  // namespace

// The kernel writes to a thread's rseq area. Child after child has its own where, on the visited node, one of the last
// calls of a thread's first batch stands: those that close its descriptors and take its capabilities.
int rseq_into_batches(void (*announce)()) {
  constexpr u64 kAreaBytes = 32, kFirstCall = 67, kLastCall = 74;
  for (u64 at = kFirstCall * sizeof(BatchOp) / kAreaBytes * kAreaBytes; at < kLastCall * sizeof(BatchOp);
       at += kAreaBytes) {
    const pid_t attempt = child([&] {
      const u64 area = host::kWorkOps + at;
      CHECK(mmap(reinterpret_cast<void*>(page_down(area)), kPageSize, PROT_READ | PROT_WRITE,
                 MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE, -1, 0) != MAP_FAILED);
      char* const libcs = static_cast<char*>(__builtin_thread_pointer()) + __rseq_offset;
      if (__rseq_size != 0) CHECK_EQ(syscall(SYS_rseq, libcs, kAreaBytes, RSEQ_FLAG_UNREGISTER, RSEQ_SIG), 0);
      CHECK_EQ(syscall(SYS_rseq, area, kAreaBytes, 0, RSEQ_SIG), 0);
      announce();
      return 0;
    });
    CHECK_EQ(waitpid(attempt, nullptr, 0), attempt);
  }
  return 0;
}

int clone_in_batch(void (*announce)()) {
  announce();
  replace_batches([] {
    // Without the first flag, should this node allow no user namespace more.
    for (const long flags : {CLONE_NEWUSER | CLONE_UNTRACED, CLONE_UNTRACED})
      if (syscall(SYS_clone, flags, 0, 0, 0, 0) == 0) spin();
    asm volatile("int3");
  });
  announce();
  return 0;
}

int spin_in_batch(void (*announce)()) {
  announce();
  replace_batches(spin);
  announce();
  return 0;
}

}  // namespace omig::test
