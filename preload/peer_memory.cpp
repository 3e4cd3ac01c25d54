// SPDX-License-Identifier: Apache-2.0
// process_vm_readv and process_vm_writev, by which MPI's ranks pass large messages, and ptrace. The kernel would find
// the deputy of a process that is away, whose pages are outdated or gone. So that process is brought home first.
#include "lib/image/anchor.h"
#include "preload/engine/head.h"
#include "preload/engine/sys.h"
#include "preload/ledger.h"
#include "preload/start.h"

// NOLINTNEXTLINE(bugprone-reserved-identifier,readability-identifier-naming): This is the C library's name.
extern "C" [[gnu::weak]] int* __errno_location();

namespace omig {
namespace {

using engine::addr;
using engine::failed;
using engine::sys;

struct Piece {
  u64 address, bytes;
};

// This is how an anchor begins. A process that has never left has none, and counts as being at home.
struct Place {
  u64 magic = 0;
  u32 version = 0;
  Where where = Where::home;
  u32 moves = 0;
  u32 slots_used = 0;
};
static_assert(__builtin_offsetof(Place, slots_used) == __builtin_offsetof(Anchor, slots_used));

bool read_from(u64 pid, u64 address, void* to, u64 bytes) {
  const Piece ours{addr(to), bytes};
  const Piece theirs{address, bytes};
  return sys(__NR_process_vm_readv, pid, addr(&ours), 1, addr(&theirs), 1, 0) == static_cast<long>(bytes);
}

Place place_of(u64 pid) {
  Place place;
  return read_from(pid, kAnchorAddress, &place, sizeof place) && place.magic == kAnchorMagic ? place : Place{};
}

// omig's own tools read the anchor, and a tracer of a deputy reads the engine's buffers.
bool is_about_engine(const Piece* remote) {
  Piece first{};
  return read_from(static_cast<u64>(sys(__NR_gettid)), addr(remote), &first, sizeof first) &&
         first.address >= kEngineBase && first.address < kEngineEnd;
}

void try_to_bring_home(u64 pid, const Place& place, const SocketPath& homed) {
  constexpr engine::Timespec kPause{0, 50'000'000};
  if (place.where != Where::away || !bring_home(pid, homed.text)) sys(__NR_nanosleep, addr(&kPause), 0);
}

// The transfer is repeated if the process has moved meanwhile. If it cannot come home, the call fails as it does where
// a security module forbids it, and for that MPI libraries have another way.
template <typename Transfer>
long with_process_at_home(u64 pid, const Piece* remote, const Transfer& transfer) {
  constexpr int kMostAttempts = 100;
  SocketPath homed;
  if (!find_control_socket(&homed) || is_about_engine(remote)) return transfer();
  for (int attempt = 0; attempt < kMostAttempts; ++attempt) {
    const Place before = place_of(pid);
    if (before.where == Where::home) {
      const long result = transfer();
      if (const Place after = place_of(pid); after.where == Where::home && after.moves == before.moves) return result;
    } else {
      try_to_bring_home(pid, before, homed);
    }
  }
  return -EPERM;
}

long with_errno(long result) {
  if (!failed(result)) return result;
  if (__errno_location != nullptr) *__errno_location() = static_cast<int>(-result);
  return -1;
}

long call(u64 nr, int pid, const Piece* local, u64 locals, const Piece* remote, u64 remotes, u64 flags) {
  const auto target = static_cast<u64>(pid);
  return with_errno(with_process_at_home(
      target, remote, [&] { return sys(nr, target, addr(local), locals, addr(remote), remotes, flags); }));
}

// A process counts as being at home a moment before its threads have their own registers back, and a debugger that
// stopped them in between would show the engine's stack. The wait is limited, because SIGSTOP can hold them there.
void await_resumed_threads(u64 pid, const Place& place) {
  constexpr engine::Timespec kPause{0, 1'000'000};
  int pauses_left = 2'000;
  for (u32 index = 0; index < place.slots_used && index < kMaxThreads; ++index) {
    const u64 flag = slot_address(slot_at(index)) + __builtin_offsetof(SlotBlock, in_use);
    for (u32 in_use = 0; read_from(pid, flag, &in_use, sizeof in_use) && in_use != 0 && pauses_left > 0; --pauses_left)
      sys(__NR_nanosleep, addr(&kPause), 0);
  }
}

// A traced process stays at home. If one cannot come, its tracer still gets to see the deputy.
void prepare_for_tracer(u64 pid) {
  constexpr int kMostAttempts = 20;
  SocketPath homed;
  if (!find_control_socket(&homed)) return;
  for (int attempt = 0; attempt < kMostAttempts; ++attempt) {
    const Place place = place_of(pid);
    if (place.where == Where::home) return await_resumed_threads(pid, place);
    try_to_bring_home(pid, place, homed);
  }
}

// Children of vfork call this, so it cannot look up the C library's function. That returns the word of a PEEK request.
long trace(u32 request, u64 pid, u64 address, u64 data) {
  constexpr u32 kPeekText = 1, kPeekUser = 3, kAttach = 16, kSeize = 0x4206;
  if (request == kAttach || request == kSeize) prepare_for_tracer(pid);
  const bool peeks = request >= kPeekText && request <= kPeekUser;
  long word = 0;
  const long result = sys(__NR_ptrace, request, pid, address, peeks ? addr(&word) : data);
  if (failed(result) || !peeks) return with_errno(result);
  if (__errno_location != nullptr) *__errno_location() = 0;
  return word;
}

}  // namespace
}  // namespace omig

#pragma GCC visibility push(default)
extern "C" {

long ptrace(unsigned request, int pid, omig::u64 address, omig::u64 data) {
  return omig::trace(request, pid, address, data);
}

long process_vm_readv(int pid, const void* local, omig::u64 locals, const void* remote, omig::u64 remotes,
                      omig::u64 flags) {
  return omig::call(__NR_process_vm_readv, pid, static_cast<const omig::Piece*>(local), locals,
                    static_cast<const omig::Piece*>(remote), remotes, flags);
}

long process_vm_writev(int pid, const void* local, omig::u64 locals, const void* remote, omig::u64 remotes,
                       omig::u64 flags) {
  return omig::call(__NR_process_vm_writev, pid, static_cast<const omig::Piece*>(local), locals,
                    static_cast<const omig::Piece*>(remote), remotes, flags);
}
}
#pragma GCC visibility pop
