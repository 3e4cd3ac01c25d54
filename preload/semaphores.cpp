// SPDX-License-Identifier: Apache-2.0
// glibc's sem_trywait and sem_post access a semaphore two and three times, and each access to remote memory is a fault.
// A host does either function in one (docs/internals/shared-memory.md).
#include "preload/direct_calls.h"
#include "preload/glibc_semaphore.h"
#include "preload/next_function.h"

namespace omig {

using engine::Semaphore;

// Before glibc 2.34, only programs with libpthread have this.
extern "C" [[gnu::weak]] int sem_destroy(Semaphore* semaphore);

namespace {

Next<int(Semaphore*)> next_trywait{"sem_trywait"}, next_post{"sem_post"};

// Returns the semaphore's earlier value, or `request` if nothing has been done.
u64 ask_host(NextSymbol& next, Semaphore* semaphore, u64 request) {
  if (guest_page == nullptr || guest_page->serves_semaphores == 0 || sem_destroy == nullptr || !next.is_glibcs())
    return request;
  u64 answer = request;
  asm volatile("mov %0, %%rdx; lock orq $0, (%1); mov %%rdx, %0; xor %%edx, %%edx"
               : "+r"(answer)
               : "D"(semaphore)
               : "rdx", "cc", "memory");
  return answer;
}

int result_of_taking(u64 before) { return static_cast<int>(result(before == 0 ? -EAGAIN : 0)); }
int result_of_posting(u64 before) {
  return static_cast<int>(result(before == direct::kMostSemaphoreValue ? -EOVERFLOW : 0));
}

}  // namespace

// A libpthread that only a plugin has loaded cannot be found, so these two then do its work.
extern "C" [[gnu::visibility("default")]] int sem_trywait(Semaphore* semaphore) {
  if (const u64 before = ask_host(next_trywait, semaphore, direct::kTakeSemaphore); before != direct::kTakeSemaphore)
    return result_of_taking(before);
  const auto next = sem_destroy != nullptr ? next_trywait.get() : nullptr;
  return next != nullptr ? next(semaphore) : result_of_taking(semaphore->take());
}

extern "C" [[gnu::visibility("default")]] int sem_post(Semaphore* semaphore) {
  if (const u64 before = ask_host(next_post, semaphore, direct::kPostSemaphore); before != direct::kPostSemaphore)
    return result_of_posting(before);
  const auto next = sem_destroy != nullptr ? next_post.get() : nullptr;
  return next != nullptr ? next(semaphore) : result_of_posting(semaphore->post());
}

}  // namespace omig
