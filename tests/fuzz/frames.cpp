// SPDX-License-Identifier: Apache-2.0
// All that a host can say to a deputy's thread or to its ear, frame after frame: the engine's own source at its own
// addresses, above the records and on a kernel that only pretends. Whatever is said, the engine stays within its
// memory, answers in whole frames, and does not spin. An input is over when the thread ends, becomes the program again,
// or waits for another.
#include <sanitizer/asan_interface.h>
#include <setjmp.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include <utility>

#include "lib/wire/access.h"
#include "preload/engine/fault_guard.h"
#include "preload/engine/journal.h"
#include "preload/engine/state.h"
#include "tests/fuzz/fuzz.h"

namespace omig::engine {
namespace {

struct World {
  fuzz::Bytes said{nullptr, 0};
  u16 odd_call = 0;  // the one system call, and all forwarded ones, that return:
  i64 odd_result = 0;
  std::vector<u8> stage;
  u64 last_word = 0;  // that was read from the stage
  u32 calls_since_input = 0;
  void (*newest_thread)(u64) = nullptr;
} world;
jmp_buf over;

constexpr u32 kSlots = 3;  // and the ear's
constexpr i32 kOurFd = 4000;

void* at(u64 address) { return reinterpret_cast<void*>(address); }

bool map_at(u64 address, u64 bytes) {
  return mmap(at(address), bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE, -1, 0) ==
         at(address);
}

// Nothing else of a slot is used here: its stack, and what lies behind the seals.
bool map_engine() {
  for (const u32 slot : {0u, 1u, 2u, kEarSlot}) {
    CLAIM(map_at(slot_address(slot), kSlotIncoming));
    constexpr u64 kStack = kSlotFrame + kFrameMaxBytes;
    ASAN_POISON_MEMORY_REGION(at(slot_address(slot) + kStack), kSlotStackTop - kStack);
    static_assert(kStack < kSlotStackTop);
  }
  return map_at(kAnchorAddress, kPageSize);
}

long pretend_mmap(u64 address, u64 bytes) {
  if (address % kSlotWindow == kSlotBigScratch || address == kJournalAddress)
    return bytes <= 2 * kLeftMapped && map_at(address, bytes) ? static_cast<long>(address) : -ENOMEM;
  return address < slot_address(kSlots) || address == slot_address(kEarSlot) ? -EEXIST : -ENOMEM;
}

// An address that was itself just read is the program's, and a host may write there what it likes.
long read_stage(u64 to, u64 count, u64 offset) {
  count = std::min(count, world.stage.size() - std::min(offset, world.stage.size()));
  if (count == 0 || std::exchange(world.last_word, 0) == to) return static_cast<long>(count);
  memcpy(at(to), &world.stage[offset], count);
  if (count == sizeof world.last_word) memcpy(&world.last_word, at(to), count);
  return static_cast<long>(count);
}

const fuzz::Goals goals{"call", "staged image", "home"};

void count_call() { CLAIM(++world.calls_since_input < 1'000'000); }

}  // namespace

long sys(long nr, u64 a, u64 b, u64 c, u64 d, u64, u64) {
  count_call();
  switch (nr) {
    case __NR_futex:
      if (b != 0) return 0;
      [[fallthrough]];
    case __NR_exit:
    case __NR_exit_group:
    case __NR_kill: _longjmp(over, 1);
    case __NR_mmap: return pretend_mmap(a, b);
    case __NR_munmap: return a == kPinsAddress ? 0 : munmap(at(a), b);
    case __NR_pread64: goals.reached("staged image"); return read_stage(b, c, d);
    case __NR_read:
    case __NR_getdents64: return 0;
    case kFutexWaitv:
    case __NR_nanosleep: _longjmp(over, 1);
    case __NR_rt_sigtimedwait: return -EAGAIN;
    case __NR_madvise: return -ENOMEM;  // The program has no memory here that the host could have accessed.
    case __NR_ppoll:
      if (b > 1) static_cast<Pollfd*>(at(a))[1].revents = kPollIn;
      return 1;
    case __NR_prlimit64:
      if (d != 0) *static_cast<Limit*>(at(d)) = {~0ull, ~0ull};
      return 0;
    case __NR_fstat:
      static_cast<struct stat*>(at(b))->st_mode = a % 2 != 0 ? S_IFREG : S_IFIFO;
      return a < kOurFd ? 0 : -EBADF;
    case __NR_arch_prctl:  // on its way home it may use the program's stack, wherever the host says that is
      static u8 stack[kPageSize];
      if (a == kSetFs) frame_of(block(0)).rsp = addr(std::end(stack));
      return 0;
    default: return nr == world.odd_call ? world.odd_result : 1;
  }
}

// records.cpp
long recv_exact(SlotBlock&, void* to, u64 count) {
  if (!world.said.take(to, count)) return kClosed;
  world.calls_since_input = 0;
  return 0;
}
long drain(SlotBlock&, u64 count) { return world.said.skip(count) ? 0 : kClosed; }
long recv_into_memory(SlotBlock& b, u64, u64 count) { return drain(b, count); }
long recv_into_file(SlotBlock& b, int, u64 offset, u64 count, i32*) {
  if (count > world.said.rest().size()) return kClosed;
  world.stage.resize(offset + count);
  return recv_exact(b, &world.stage[offset], count);
}
long send_all(SlotBlock&, Vector* parts, u64 count) {
  u64 bytes = 0;
  for (const Vector& part : std::span(parts, count)) bytes += part.bytes;
  CLAIM(static_cast<const wire::Frame*>(parts[0].base)->bytes + sizeof(wire::Frame) == bytes);
  return 0;
}
long send_reply(SlotBlock&, u64, i64, u32, u32) { return 0; }
bool has_input(SlotBlock&) { return false; }
void forget_input(SlotBlock&) {}
void trim_kept(SlotBlock&) {}

// seal.cpp
void dirty_and_digest(const u8*, const wire::PageRun& pages, wire::PageDigest* digests) {
  std::fill_n(digests, pages.bytes / kPageSize, wire::PageDigest{1, 1});
}
void read_and_digest(const wire::FileDigestRequest& request, u8* buffer, u8* digests) {
  std::fill_n(buffer, wire::FileDigestRequest::kBlockBytes, 1);
  std::fill_n(digests, request.blocks * sizeof(wire::PageDigest), 1);
}
void digest_memory(const u8*, const wire::PageRun& pages, u8* buffer, u8* digests) {
  std::fill_n(buffer, wire::kDigestBlockBytes, 1);
  const u64 blocks = (pages.bytes + wire::kDigestBlockBytes - 1) / wire::kDigestBlockBytes;
  std::fill_n(digests, blocks * sizeof(wire::PageDigest), 1);
}

// fault_guard.cpp
bool run_guarded(const wire::PageRun& /*pages*/, void (*)(const void*), const void*) { return false; }

// slice.cpp
void shorten_slice() {}
void restore_slice(u64) {}
void hide_slice(u64) {}

// link.cpp
long open_link(const Link& link, const Peer& peer, const Opening& what) {
  return peer.port == 0 ? -ECONNREFUSED : open_first_link(link, what);
}
Peer present_host() { return {}; }
long begin_link(i32*, const Peer&) { return 0; }
long open_first_link(const Link& link, const Opening&) {
  *link.holder = kOurFd + 1;
  return 0;
}
long recv_one(const Link&, void* to, u32 count) { return recv_exact(block(0), to, count); }
Guard guard_range() { return {kOurFd, kOurFd + 8}; }
long move_high(int) { return kOurFd; }
long make_link_socket(i32*, const Peer&) { return 0; }
long send_plainly(int, const u8*, u64) { return -EPIPE; }
void close_fd(i32* holder) { *holder = 0; }
bool lock_unless_over(const SlotBlock&) { return try_lock(); }
i64 now_ms() { return 1; }
void doze() { _longjmp(over, 1); }

// depart.cpp, start.S
void resume_as_departed(SlotBlock&) { _longjmp(over, 1); }
extern "C" {
const u8 omig_call_begin[1] = {}, omig_call_syscall[1] = {}, omig_call_notrun[1] = {};
void omig_restorer() {}
void omig_finish_write() {}
void omig_wait_first() {}
void omig_sigreturn(void*) {
  goals.reached("home");
  _longjmp(over, 1);
}
long omig_replace_thread(u64, void*, void*) { return -EAGAIN; }
long omig_clone(u64, u64, void*, void*, void (*entry)(u64), u64) {
  world.newest_thread = entry;
  return 2;
}
long omig_call(SlotBlock* b, const u64*, long, u64 seq, u32* not_run) {
  count_call();
  goals.reached("call");
  *not_run = b->abort_seq == seq;
  return world.odd_result;
}
}

}  // namespace omig::engine

int LLVMFuzzerTestOneInput(const omig::u8* data, size_t size) {
  using namespace omig;
  using namespace omig::engine;
  static const bool mapped = map_engine();
  CLAIM(mapped);
  world = {{data, size}};
  for (const u32 slot : {0u, 1u, 2u, kEarSlot}) {
    trim_scratch(block(slot), 0);
    block(slot) = {};
  }
  clear_journal();
  anchor() = {.where = Where::away, .slots_used = 1};
  state() = {.phase = kCommitted, .threads = 1, .alive = 1, .ours_from = kOurFd};
  block(0) = {.in_use = 1, .link_fd = kOurFd + 1};
  rest_of(block(0)) = {};
  CLAIM(start_ear() == 0);

  const bool to_ear = world.said.take<u8>() % 2 != 0;
  world.odd_call = world.said.take<u16>();
  world.odd_result = std::max<i64>(world.said.take<std::int16_t>(), -4095);
  if (_setjmp(over) == 0) to_ear ? world.newest_thread(0) : serve(block(0));
  CLAIM(anchor().magic == kAnchorMagic && anchor().slots_used <= kSlots);
  CLAIM(std::end(anchor().node)[-1] == 0 && std::end(anchor().came_home_for)[-1] == 0);
  return 0;
}
