// SPDX-License-Identifier: Apache-2.0
// libomig.so: what a program is started with (LD_PRELOAD) so that it can move later.
//
// Its constructor puts the engine at its address and tells homed that the program exists. Nothing else: no thread, no
// descriptor, no signal handler, no errno; no symbol that could take the place of the program's own but for the
// functions of CPU time (cpu_time.cpp), those that start programs (exec.cpp), those that reach into another process
// (peer_memory.cpp), those of direct calls (direct_calls.h) and AddressSanitizer's default options, and no writable
// memory but for what those have to remember.
// The engine's pages are taken from this library's own mapping by one mremap: they stay file-backed and shared by all
// processes, and cost no descriptor and no copy. A program whose address space is taken there stays at home.
//
// Everything is best effort and silent: a program must never notice that it was preloaded. Only one that its user has
// sent to a node, or that homed knows to be worth placing, waits here (start.h).
#include <asm/stat.h>

#include "lib/image/anchor.h"
#include "lib/wire/announcement.h"
#include "preload/direct_calls.h"
#include "preload/engine/head.h"
#include "preload/engine/sys.h"
#include "preload/ledger.h"
#include "preload/loadable.h"
#include "preload/start.h"

extern "C" {
[[gnu::visibility("hidden")]] extern omig::u8 omig_engine_image[];
[[gnu::visibility("hidden")]] extern omig::u8 omig_engine_image_end[];
[[gnu::weak]] extern char** __environ;
[[gnu::weak]] extern const unsigned __rseq_size;
[[gnu::weak]] int __register_atfork(void (*before)(), void (*parent)(), void (*child)(), void* library);
[[gnu::weak]] void start_memory_sanitizer() asm("__msan_init");
[[gnu::weak]] void start_thread_sanitizer() asm("__tsan_init");

// AddressSanitizer ends a program in which another library comes before its own. Ours hides none of its allocator.
[[gnu::visibility("default")]] const char* __asan_default_options() { return "verify_asan_link_order=0"; }
}

namespace omig {
namespace {

using engine::addr;
using engine::failed;
using engine::sys;

constexpr u64 kPathBytes = 108;  // of a unix socket address

struct Path {
  char text[kPathBytes];
  u64 bytes = 0;  // without the NUL; kPathBytes: too long
  void append(const char* more) {
    while (*more != 0 && bytes < kPathBytes - 1) text[bytes++] = *more++;
    if (*more != 0) bytes = kPathBytes;
    if (bytes < kPathBytes) text[bytes] = 0;
  }
  void append_number(u64 number) {
    char digits[21];
    u64 at = 20;
    digits[at] = 0;
    do digits[--at] = static_cast<char>('0' + number % 10);
    while ((number /= 10) != 0);
    append(digits + at);
  }
  bool good() const { return bytes < kPathBytes; }
};

char state_directory_at_start[kPathBytes];

const char* find(char** environment, const char* name) {
  for (; *environment != nullptr; ++environment) {
    const char* have = *environment;
    const char* want = name;
    while (*want != 0 && *have == *want) ++have, ++want;
    if (*want == 0 && *have == '=') return have + 1;
  }
  return nullptr;
}

bool place_engine() {
  const u64 from = addr(omig_engine_image), bytes = addr(omig_engine_image_end) - from;
  // mremap would destroy what is mapped there; the probe finds out and reserves the range at once. Kernels that do not
  // know MAP_FIXED_NOREPLACE take the address as a wish.
  constexpr u64 kNoAccess = 0, kPrivateAnonymousNoReserveFixedNoReplace = 0x104022;
  const long probe = sys(__NR_mmap, kEngineBase, bytes, kNoAccess, kPrivateAnonymousNoReserveFixedNoReplace, ~0ull, 0);
  if (failed(probe)) return false;
  if (static_cast<u64>(probe) != kEngineBase) {
    sys(__NR_munmap, static_cast<u64>(probe), bytes);
    return false;
  }
  // The library must keep its whole range. The loader and ThreadSanitizer would take what is mapped into a hole for our
  // code. Kernels before 5.13 cannot do this, and no program moves there.
  constexpr u64 kMayMoveFixedDontUnmap = 7;
  const long moved = sys(__NR_mremap, from, bytes, bytes, kMayMoveFixedDontUnmap, kEngineBase);
  if (!failed(moved)) return true;
  sys(__NR_munmap, kEngineBase, bytes);
  return false;
}

// Somebody who moved this process before it came here has put the engine there already (homed/host/ptrace/inject.h).
// A futex call that wakes nobody compares a word without a fault, and does not bring a guest home.
bool engine_is_there() {
  constexpr u64 kCompareAndRequeuePrivate = 4 | 128;
  const auto holds = [](u64 at, u64 word) {
    return sys(__NR_futex, at, kCompareAndRequeuePrivate, 0, 0, at, static_cast<u32>(word)) == 0;
  };
  return holds(kEngineHeadAddress, kEngineHeadMagic) && holds(kEngineHeadAddress + 4, kEngineHeadMagic >> 32);
}

constexpr u64 kDirectory = 0040000, kRegular = 0100000;

// Seccomp filters for recent C libraries need not allow stat and lstat.
bool read_status(const Path& path, struct stat* info, u64 flags = 0) {
  return path.good() && !failed(sys(__NR_newfstatat, kCurrentDirectory, addr(path.text), addr(info), flags));
}

bool belongs_to(const Path& path, u64 kind, u64 uid) {
  struct stat info;
  constexpr u64 kKind = 0170000, kNoFollow = 0x100;
  return read_status(path, &info, kNoFollow) && (info.st_mode & kKind) == kind && info.st_uid == uid;
}

bool has_homed(const Path& directory, u64 uid) {
  Path pid = directory;
  pid.append("/homed.pid");
  return belongs_to(directory, kDirectory, uid) && belongs_to(pid, kRegular, uid);
}

// The rules of lib/base/paths.cpp (state_dir_of).
Path state_directory(char** environment) {
  Path path;
  if (const char* directory = find(environment, "OMIG_DIR"); directory != nullptr && *directory != 0) {
    path.append(directory);
    return path;
  }
  Path roots;
  roots.append("/run/omig");
  const u64 uid = static_cast<u64>(sys(__NR_getuid));
  if (uid == 0) return roots;
  Path usual;
  usual.append("/run/user/");
  usual.append_number(uid);
  const char* runtime = find(environment, "XDG_RUNTIME_DIR");
  if (runtime != nullptr && *runtime != 0) {
    Path named;
    named.append(runtime);
    struct stat info;
    const bool anothers = read_status(named, &info) && info.st_uid != uid;
    if (anothers) runtime = nullptr;  // su leaves it
  }
  if (runtime == nullptr || *runtime == 0) runtime = belongs_to(usual, kDirectory, uid) ? usual.text : nullptr;
  Path without;
  without.append("/tmp/omig-");
  without.append_number(uid);
  if (runtime != nullptr) {
    path.append(runtime);
    path.append("/omig");
    if (has_homed(path, uid)) return path;
  }
  if (has_homed(without, uid)) return without;
  if (has_homed(roots, 0)) return roots;
  return runtime != nullptr ? path : without;
}

void allow_tracers_for_good() {
  if (allow_tracers() && __register_atfork != nullptr)
    __register_atfork(
        nullptr, nullptr, [] { allow_tracers(); }, nullptr);
}

void announce(const Path& directory, bool will_wait) {
  struct {
    u16 family = 1;
    char path[kPathBytes];
  } address;
  Path path = directory;
  path.append("/announce.sock");
  struct stat info;
  if (!read_status(path, &info)) return;
  // A group's leader may have no ancestor that homed knows, and may overwrite the environment that shows whose it is.
  const long pid = sys(__NR_getpid);
  if ((info.st_mode & wire::kAnnouncementsMuted) != 0 && !will_wait && sys(__NR_getpgrp) != pid) return;
  constexpr u64 kDatagramCloexec = 2 | 02000000;
  const long fd = sys(__NR_socket, 1, kDatagramCloexec, 0);
  if (failed(fd)) return;
  for (u64 i = 0; i <= path.bytes; ++i) address.path[i] = path.text[i];
  wire::Announcement message;
  message.pid = static_cast<i32>(pid);
  constexpr u64 kDontWaitNoSignal = 0x40 | 0x4000;
  sys(__NR_sendto, static_cast<u64>(fd), addr(&message), sizeof message, kDontWaitNoSignal, addr(&address),
      2 + path.bytes + 1);
  sys(__NR_close, static_cast<u64>(fd));
}

// These sanitizers reserve the engine's addresses only to keep the program out, and end it if they find them taken. So
// they go first, and the engine then gets its part of their reservation. Both may be started twice.
void make_room_beside_sanitizer() {
  if (start_memory_sanitizer == nullptr && start_thread_sanitizer == nullptr) return;
  (start_memory_sanitizer != nullptr ? start_memory_sanitizer : start_thread_sanitizer)();
  if (!engine_is_there()) sys(__NR_munmap, kEngineBase, kEngineEnd - kEngineBase);
}

// These rotations change nothing on a processor. Valgrind takes them for a request, and answers in rdx.
bool is_under_valgrind() {
  const u64 request[6] = {0x1001};  // RUNNING_ON_VALGRIND
  u64 answer = 0;
  asm volatile("rol $3, %%rdi; rol $13, %%rdi; rol $61, %%rdi; rol $51, %%rdi; xchg %%rbx, %%rbx"
               : "+d"(answer)
               : "a"(request)
               : "cc", "memory");
  return answer != 0;
}

// qemu-user drops the mark of direct calls, so a guest's CPU time would be counted twice. It offers neither rseq nor
// seccomp, and glibc has already tried the first.
bool is_under_qemu() {
  constexpr u64 kGetSeccomp = 21;
  return (&__rseq_size == nullptr || __rseq_size == 0) && sys(__NR_prctl, kGetSeccomp) == -EINVAL;
}

// glibc passes a constructor the program's environment, perhaps before it has set its own variable; musl passes
// nothing, and has.
void start(int, char**, char** passed) {
  char** const environment = &__environ != nullptr && __environ != nullptr ? __environ : passed;
  prepare_for_exec(environment);
  find_syscall();
  const char* disable = find(environment, "OMIG_DISABLE");
  if (disable != nullptr && disable[0] == '1' && disable[1] == 0) return;
  if (is_under_valgrind()) return;  // It would report the search for the engine. It moves as any static program does.
  if (is_under_qemu()) return;
  make_room_beside_sanitizer();
  const bool was_given_engine = !place_engine();
  if (was_given_engine && !engine_is_there()) return;
  const Path directory = state_directory(environment);
  for (u64 i = 0; directory.good() && i <= directory.bytes; ++i) state_directory_at_start[i] = directory.text[i];
  prepare_direct_calls(was_given_engine);
  allow_tracers_for_good();  // there may be a homed later
  const char* const job = find(environment, "OMIG_JOB");
  const char* const wish = find(environment, "OMIG_START");
  // homed has placed it before its loader, and each call from here on would wait for home.
  if (was_given_engine && is_away() && !is_sent_to_node(job, wish)) return;
  Path control = directory;
  control.append("/homed.sock");
  const bool will_wait = control.good() && (is_sent_to_node(job, wish) || is_known_program(control.text));
  announce(directory, will_wait);
  if (will_wait) await_placement(job, wish, control.text);
}

[[gnu::section(".init_array"), gnu::used]] void (*const at_start)(int, char**, char**) = start;

}  // namespace

bool find_control_socket(SocketPath* path) {
  Path full;
  full.append(state_directory_at_start);
  full.append("/homed.sock");
  if (state_directory_at_start[0] == 0 || !full.good()) return false;
  for (u64 i = 0; i <= full.bytes; ++i) path->text[i] = full.text[i];
  return true;
}

bool find_own_ledger(LedgerPath* path) {
  if (state_directory_at_start[0] == 0) return false;
  Path full;
  full.append(state_directory_at_start);
  full.append("/usage/");
  full.append_number(static_cast<u64>(sys(__NR_getpid)));
  if (!full.good()) return false;
  static_assert(sizeof path->text >= kPathBytes);
  for (u64 i = 0; i <= full.bytes; ++i) path->text[i] = full.text[i];
  return true;
}

}  // namespace omig
