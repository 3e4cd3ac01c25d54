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
bool is_glibc_next;  // The layout is known, and no other library wants to see these calls.

// Returns the semaphore's earlier value, or `request` if nothing has been done.
u64 ask_host(Semaphore* semaphore, u64 request) {
  if (!is_glibc_next || guest_page == nullptr || guest_page->serves_semaphores == 0) return request;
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

// Signal handlers call sem_post, so it cannot be looked up at need. Asking for a version skips other wrappers.
void find_semaphore_functions() {
  if (sem_destroy == nullptr) return;
  decltype(next_post.function) own_of_glibc = nullptr;
  if (dlvsym != nullptr) find_next(&own_of_glibc, next_post.name, "GLIBC_2.2.5");
  next_trywait.get();
  is_glibc_next = next_post.get() == own_of_glibc;
}

// A libpthread that only a plugin has loaded cannot be found, so these two then do its work.
extern "C" [[gnu::visibility("default")]] int sem_trywait(Semaphore* semaphore) {
  if (const u64 before = ask_host(semaphore, direct::kTakeSemaphore); before != direct::kTakeSemaphore)
    return result_of_taking(before);
  const auto next = sem_destroy != nullptr ? next_trywait.get() : nullptr;
  return next != nullptr ? next(semaphore) : result_of_taking(semaphore->take());
}

extern "C" [[gnu::visibility("default")]] int sem_post(Semaphore* semaphore) {
  if (const u64 before = ask_host(semaphore, direct::kPostSemaphore); before != direct::kPostSemaphore)
    return result_of_posting(before);
  const auto next = sem_destroy != nullptr ? next_post.get() : nullptr;
  return next != nullptr ? next(semaphore) : result_of_posting(semaphore->post());
}

}  // namespace omig
