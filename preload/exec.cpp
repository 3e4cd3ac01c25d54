// SPDX-License-Identifier: Apache-2.0
// The C library's functions that start a program, and chroot. They leave libomig.so out of LD_PRELOAD where the new
// program's loader would complain about it (loadable.h), and tell homed of programs that it places early (start.h).
//
// They run between fork and exec, so they take no lock and allocate nothing.
#include <cstdarg>

#include "preload/direct_calls.h"
#include "preload/ledger.h"
#include "preload/loadable.h"
#include "preload/next_function.h"
#include "preload/start.h"

// NOLINTNEXTLINE(bugprone-reserved-identifier,readability-identifier-naming): This is the C library's name.
extern "C" [[gnu::weak]] char** __environ;

namespace omig {
namespace {

using engine::addr;
using engine::sys;
using List = char* const*;
using Exec = int(const char*, List, List);
using Spawn = int(int*, const char*, const void*, const void*, List, List);

Next<Exec> next_execve{"execve"}, next_execvpe{"execvpe"};
Next<int(const char*, List)> next_execv{"execv"}, next_execvp{"execvp"};
Next<int(int, List, List)> next_fexecve{"fexecve"};
Next<Spawn> next_spawn{"posix_spawn"}, next_spawnp{"posix_spawnp"};
Next<int(const char*)> next_chroot{"chroot"};
char own_path[512];  // NOLINT(modernize-avoid-c-arrays): It is empty if LD_PRELOAD has not named the library.

// The loader complains about a bare name wherever it cannot use it, even in setuid programs, for which it ignores a
// path in silence. So children get the path at which it has found the library.
void replace_bare_name(char** environment) {
  static char variable[1024];  // NOLINT(modernize-avoid-c-arrays)
  const PreloadEntry entry = find_preload_entry(environment, PreloadName::bare);
  if (!entry.exists()) return;
  const char* const path = loaded_path();
  if (path == nullptr || path[0] != '/') return;
  const char* const old = environment[entry.index];
  u64 length = 0;
  for (; length < entry.begin && length < sizeof variable; ++length) variable[length] = old[length];
  for (const char* at = path; *at != 0 && length < sizeof variable; ++at) {
    if (*at == ' ' || *at == ':') return;
    variable[length++] = *at;
  }
  for (const char* at = old + entry.end; *at != 0 && length < sizeof variable; ++at) variable[length++] = *at;
  if (length < sizeof variable) environment[entry.index] = variable;
}

// Calls `start` with the environment that the program can use. The caller's is read only if it must change, because
// the kernel answers a bad pointer with EFAULT. A guest's deputy makes the same check, without a round trip for each
// step. The second argument of `start` says whether the caller is at home, and the program can load the library.
template <typename Is32Bit, typename Start>
int start_with(List environment, const Is32Bit& is_32_bit_program, const Start& start) {
  if (own_path[0] == 0 || is_away()) return start(environment, false);
  if (is_readable(own_path) && !(has_32_bit_loader() && is_32_bit_program())) return start(environment, true);
  const PreloadEntry entry = find_preload_entry(environment);
  if (!entry.exists()) return start(environment, false);
  u64 count = 0;
  u64 length = 0;
  while (environment[count] != nullptr) ++count;
  while (environment[entry.index][length] != 0) ++length;
  auto** const copy = static_cast<char**>(__builtin_alloca((count + 1) * sizeof(char*)));
  for (u64 i = 0; i <= count; ++i) copy[i] = environment[i];
  copy[entry.index] = static_cast<char*>(__builtin_alloca(length + 1));
  for (u64 i = 0; i <= length; ++i) copy[entry.index][i] = environment[entry.index][i];
  remove_preload_entry(copy, entry);
  return start(copy, false);
}

// A bad pointer must get the kernel's EFAULT and not a signal, so the kernel is asked once for each page.
class PageProbe {
 public:
  bool can_read(const void* byte) {
    const u64 page = addr(byte) & ~(kPageSize - 1);
    // The kernel reads a set of signals before it looks at what is to be done with it.
    if (page == 0 || (page != readable_ && sys(__NR_rt_sigprocmask, ~0ULL, page, 0, sizeof(u64)) == -EFAULT))
      return false;
    readable_ = page;
    return true;
  }

  bool can_read_text(const char* text) {
    for (; can_read(text); ++text)
      if (*text == 0) return true;
    return false;
  }

 private:
  u64 readable_ = 0;
};

bool activates_library(List environment) {
  PageProbe list, texts;
  bool is_preloaded = false;
  for (; list.can_read(static_cast<const void*>(environment)) && *environment != nullptr; ++environment) {
    const char* const text = *environment;
    if (!texts.can_read_text(text)) return false;
    if (const char* const rest = behind_prefix(text, "OMIG_DISABLE=1"); rest != nullptr && *rest == 0) return false;
    is_preloaded = is_preloaded || behind_prefix(text, "LD_PRELOAD=") != nullptr;
  }
  return is_preloaded;
}

bool may_be_executed(const char* path) {
  constexpr u64 kExecutable = 1;
  return sys(__NR_access, addr(path), kExecutable) == 0;
}

// A sandbox that forbids sockets would end the new program's constructor too, unless that does nothing. A path with
// `may_fail` is perhaps one of many that a search tries.
void tell_homed(const char* path, List environment, int child = 0, bool may_fail = false) {
  SocketPath socket;
  if (find_control_socket(&socket) && PageProbe().can_read_text(path) && is_placed_early(path, socket.text) &&
      (!may_fail || may_be_executed(path)) && activates_library(environment))
    announce_launch(child, socket.text);
}

template <typename Is32Bit>
int spawn(Spawn* next, int* pid, const char* path, const void* actions, const void* attributes, List arguments,
          List environment, const Is32Bit& is_32_bit_program) {
  return start_with(environment, is_32_bit_program, [&](List usable, bool may_be_placed) {
    const int error = next(pid, path, actions, attributes, arguments, usable);
    if (error == 0 && may_be_placed && pid != nullptr) tell_homed(path, usable, *pid);
    return error;
  });
}

// Another preloaded library may replace only some of these functions, so the one that the program has chosen is called.
enum class Environment { inherited, given };

template <Environment kKind>
int exec_file(const char* path, List arguments, List environment = __environ) {
  const auto start = [&](List usable, bool may_be_placed) {
    if (may_be_placed) tell_homed(path, usable, 0, true);
    return kKind == Environment::inherited && usable == environment ? next_execv.get()(path, arguments)
                                                                    : next_execve.get()(path, arguments, usable);
  };
  return start_with(environment, [&] { return is_32_bit(kCurrentDirectory, path); }, start);
}

template <Environment kKind>
int exec_command(const char* command, List arguments, List environment = __environ) {
  const auto start = [&](List usable, bool may_be_placed) {
    if (may_be_placed) tell_homed(command, usable);
    return kKind == Environment::inherited && usable == environment ? next_execvp.get()(command, arguments)
                                                                    : next_execvpe.get()(command, arguments, usable);
  };
  return start_with(environment, [&] { return is_32_bit_command(command, __environ); }, start);
}

int exec_list(Exec* exec, const char* path, const char* first, va_list rest, Environment environment) {
  va_list counted;
  va_copy(counted, rest);
  u64 count = 1;
  while (va_arg(counted, char*) != nullptr) ++count;
  va_end(counted);
  auto** const arguments = static_cast<char**>(__builtin_alloca((count + 1) * sizeof(char*)));
  arguments[0] = const_cast<char*>(first);
  for (u64 i = 1; i <= count; ++i) arguments[i] = va_arg(rest, char*);
  return exec(path, arguments, environment == Environment::given ? va_arg(rest, List) : __environ);
}

}  // namespace

void prepare_for_exec(char** environment) {
  next_execve.get();  // Otherwise each child of a shell would look it up, which takes page faults there.
  replace_bare_name(environment);
  const PreloadEntry entry = find_preload_entry(environment);
  if (entry.end - entry.begin >= sizeof own_path) return;
  for (u64 i = entry.begin; i < entry.end; ++i) own_path[i - entry.begin] = environment[entry.index][i];
}

}  // namespace omig

#pragma GCC visibility push(default)
// NOLINTBEGIN(cert-dcl50-cpp): The C library has these signatures.
extern "C" {

using omig::List;
using enum omig::Environment;

int execve(const char* path, List arguments, List environment) {
  return omig::exec_file<given>(path, arguments, environment);
}
int execv(const char* path, List arguments) { return omig::exec_file<inherited>(path, arguments); }
int execvp(const char* command, List arguments) { return omig::exec_command<inherited>(command, arguments); }
int execvpe(const char* command, List arguments, List environment) {
  return omig::exec_command<given>(command, arguments, environment);
}

int execl(const char* path, const char* first, ...) {
  va_list rest;
  va_start(rest, first);
  const int result = omig::exec_list(omig::exec_file<inherited>, path, first, rest, inherited);
  va_end(rest);
  return result;
}

int execle(const char* path, const char* first, ...) {
  va_list rest;
  va_start(rest, first);
  const int result = omig::exec_list(omig::exec_file<given>, path, first, rest, given);
  va_end(rest);
  return result;
}

int execlp(const char* command, const char* first, ...) {
  va_list rest;
  va_start(rest, first);
  const int result = omig::exec_list(omig::exec_command<inherited>, command, first, rest, inherited);
  va_end(rest);
  return result;
}

int fexecve(int fd, List arguments, List environment) {
  return omig::start_with(
      environment, [&] { return omig::is_32_bit(fd, ""); },
      [&](List usable, bool) { return omig::next_fexecve.get()(fd, arguments, usable); });
}

int posix_spawn(int* pid, const char* path, const void* actions, const void* attributes, List arguments,
                List environment) {
  return omig::spawn(omig::next_spawn.get(), pid, path, actions, attributes, arguments, environment,
                     [&] { return omig::is_32_bit(omig::kCurrentDirectory, path); });
}

int posix_spawnp(int* pid, const char* command, const void* actions, const void* attributes, List arguments,
                 List environment) {
  return omig::spawn(omig::next_spawnp.get(), pid, command, actions, attributes, arguments, environment,
                     [&] { return omig::is_32_bit_command(command, __environ); });
}

// system and popen start their shell past the functions above, so the process' own environment must change.
int chroot(const char* path) {
  const int result = omig::next_chroot.get()(path);
  if (result != 0 || omig::own_path[0] == 0 || omig::is_readable(omig::own_path)) return result;
  if (const omig::PreloadEntry entry = omig::find_preload_entry(__environ); entry.exists())
    omig::remove_preload_entry(__environ, entry);
  return 0;
}
}
// NOLINTEND(cert-dcl50-cpp)
#pragma GCC visibility pop
