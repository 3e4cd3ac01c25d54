// SPDX-License-Identifier: Apache-2.0
// A process with an io_uring cannot move. libuv makes one for each loop since 1.45, only to batch calls of epoll_ctl,
// and does without where the kernel refuses. So it gets that refusal at home too, as it does away. Node.js and Julia
// use it. Every other caller gets its ring.
#include "preload/direct_calls.h"
#include "preload/engine/sys.h"
#include "preload/next_function.h"

namespace omig {
namespace {

struct ObjectInfo {  // This is Dl_info.
  const char* file = nullptr;
  void* base = nullptr;
  const char* symbol = nullptr;
  void* address = nullptr;
};

}  // namespace
}  // namespace omig

extern "C" {
[[gnu::weak]] int dladdr(const void* address, omig::ObjectInfo* info);
[[gnu::weak]] void* dlopen(const char* file, int mode);
[[gnu::weak]] void* dlsym(void* handle, const char* name);
[[gnu::weak]] int dlclose(void* handle);
}

namespace omig {
namespace {

using Syscall = long(long nr, u64 a, u64 b, u64 c, u64 d, u64 e, u64 f);

[[gnu::used]] Next<Syscall> next_syscall asm("next_syscall"){"syscall"};

// libuv is a library of its own, or a part of the program or of another library that exports its functions.
bool is_in_libuv(const void* code) {
  constexpr int kLazyNoLoad = 5;
  ObjectInfo caller;
  ObjectInfo libuv;
  if (dladdr == nullptr || dladdr(code, &caller) == 0) return false;
  void* const object = dlopen(caller.file, kLazyNoLoad);  // It is null for the program, which then means all objects.
  const void* const function = dlsym(object, "uv_loop_init");
  if (object != nullptr) dlclose(object);
  return function != nullptr && dladdr(function, &libuv) != 0 && libuv.base == caller.base;
}

// The wrapper jumps to these, so they return to its caller.
long call_kernel(long nr, u64 a, u64 b, u64 c, u64 d, u64 e, u64 f) asm("call_kernel");
long make_ring(long nr, u64 entries, u64 parameters) asm("make_ring");

[[gnu::used]] long call_kernel(long nr, u64 a, u64 b, u64 c, u64 d, u64 e, u64 f) {
  return result(engine::sys(nr, a, b, c, d, e, f));
}

[[gnu::used]] long make_ring(long nr, u64 entries, u64 parameters) {
  if (has_anchor_page() && is_in_libuv(__builtin_return_address(0))) return result(-ENOSYS);
  return (next_syscall.get() != nullptr ? next_syscall.get() : call_kernel)(nr, entries, parameters, 0, 0, 0, 0);
}

}  // namespace

// The wrapper cannot do this itself, and asks the kernel until then.
void find_syscall() { next_syscall.get(); }

static_assert(__NR_io_uring_setup == 425);

// Most callers pass no seventh argument, and have a variable of their own at its place on the stack. For a tail call
// the compiler would store the old value there again, and so undo what another thread has just written.
extern "C" [[gnu::visibility("default"), gnu::naked]] long syscall() {
  asm("cmp $425, %rdi; je make_ring; cmpq $0, next_syscall(%rip); je call_kernel; jmp *next_syscall(%rip)");
}

}  // namespace omig
