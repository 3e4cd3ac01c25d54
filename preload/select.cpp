// SPDX-License-Identifier: Apache-2.0
// Old programs call select(getdtablesize(), ...) with sets of 1024 bits. That works, because the kernel reads no more
// bits than its table of descriptors has. But the engine's descriptors make that table larger, and it never shrinks.
#include "preload/direct_calls.h"
#include "preload/engine/sys.h"
#include "preload/next_function.h"

// NOLINTNEXTLINE(bugprone-reserved-identifier,readability-identifier-naming): This is the C library's name.
extern "C" [[gnu::weak]] int* __errno_location();

namespace omig {
namespace {

using engine::addr;
using engine::failed;
using engine::sys;

constexpr int kSetBits = 1024;

Next<int(int, void*, void*, void*, void*)> next_select{"select"};
Next<int(int, void*, void*, void*, const void*, const void*)> next_pselect{"pselect"};

// Returns true if the program surely has no descriptor beyond the usual sets. Correct callers name their highest one.
bool fits_usual_sets(int count) {
  constexpr u64 kGetFlags = 1, kCloseOnExec = 02000000;
  constexpr u64 kDotEntries = 2;
  if (sys(__NR_fcntl, count - 1, kGetFlags) != -EBADF) return false;
  const long list = sys(__NR_open, addr("/proc/thread-self/fd"), kCloseOnExec);
  if (failed(list)) return false;
  u64 entries[32];  // NOLINT(modernize-avoid-c-arrays)
  const bool has_none = !failed(sys(__NR_lseek, list, kDotEntries + kSetBits, 0)) &&
                        sys(__NR_getdents64, list, addr(entries), sizeof entries) == 0;
  sys(__NR_close, list);
  return has_none;
}

// At home the descriptors are listed only after a failure. A host would also write back the bytes behind the sets.
int with_fitting_count(int count, const auto& call) {
  if (count <= kSetBits) return call(count);
  if (is_away() && fits_usual_sets(count)) return call(kSetBits);
  int& error = *__errno_location();
  const int error_before = error;
  const int ready = call(count);
  if (ready >= 0 || (error != EBADF && error != EFAULT) || !fits_usual_sets(count)) return ready;
  error = error_before;
  return call(kSetBits);
}

}  // namespace

extern "C" [[gnu::visibility("default")]] int select(int count, void* reads, void* writes, void* errors, void* time) {
  return with_fitting_count(count, [&](int bits) { return next_select.get()(bits, reads, writes, errors, time); });
}

extern "C" [[gnu::visibility("default")]] int pselect(int count, void* reads, void* writes, void* errors,
                                                      const void* time, const void* mask) {
  return with_fitting_count(count,
                            [&](int bits) { return next_pselect.get()(bits, reads, writes, errors, time, mask); });
}

}  // namespace omig
