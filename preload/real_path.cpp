// SPDX-License-Identifier: Apache-2.0
// glibc's realpath reads each component of a path as a link, which is two thirds of a compiler's calls. A host answers
// for the whole path in one (lib/abi/direct_calls.h), and leaves every unusual case to glibc.
#include "preload/direct_calls.h"
#include "preload/engine/sys.h"
#include "preload/next_function.h"
#include "preload/searched_names.h"

// NOLINTNEXTLINE(bugprone-reserved-identifier,readability-identifier-naming): glibc's realpath allocates with this.
extern "C" [[gnu::weak]] char* __strdup(const char* text);

namespace omig {
namespace {

Next<char*(const char* path, char* resolved)> next_realpath{"realpath"};

// If a name is absent, glibc leaves the path up to that name in the buffer.
long resolve_away(const char* path, char* resolved) {
  const u64 absent = end_of_absent_name(path, true), end = absent != 0 ? absent : length_of_real_path(path);
  if (end == 0) return engine::sys(__NR_readlink, engine::addr(path), engine::addr(resolved), 0, direct::kMark);
  for (u64 i = 0; i < end; ++i) resolved[i] = path[i];
  resolved[end] = 0;
  return absent != 0 ? -ENOENT : 1;
}

// Returns false if glibc has to do it. The buffer is on the stack only away, and not while glibc's own are.
[[gnu::noinline]] bool answer_away(const char* path, char* resolved, char** answer) {
  constexpr u64 kPathMax = 4096;
  char own[kPathMax];  // NOLINT(modernize-avoid-c-arrays): There is no C++ library here.
  const long found = resolve_away(path, resolved != nullptr ? resolved : own);
  if (found <= 0 && found != -ENOENT) return false;
  result(found > 0 ? -EINVAL : found);  // glibc leaves the error of its last readlink.
  *answer = found < 0 ? nullptr : resolved != nullptr ? resolved : __strdup(own);
  return true;
}

}  // namespace

extern "C" [[gnu::visibility("default")]] char* realpath(const char* path, char* resolved) {
  const bool may_ask_host = next_realpath.is_glibcs() && guest_page != nullptr && guest_page->resolves_paths != 0 &&
                            guest_page->anchor_magic == 0;
  char* answer = nullptr;
  return may_ask_host && answer_away(path, resolved, &answer) ? answer : next_realpath.get()(path, resolved);
}

}  // namespace omig
