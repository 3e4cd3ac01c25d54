// SPDX-License-Identifier: Apache-2.0
// Loads, stores and atomic operations on shared memory, for a guest whose mapping of it has no pages
// (docs/internals/shared-memory.md).
#include "lib/wire/access.h"

#include "preload/engine/fault_guard.h"
#include "preload/engine/mapping_lock.h"
#include "preload/engine/state.h"
#include "preload/glibc_semaphore.h"

namespace omig::engine {
namespace {

using wire::Access;

constexpr u64 kVectorBytes = 16;

struct Operation {
  Access kind;
  u64 address;
  u64 bytes;
  const u8* operands;
  u8* before;
};

// The deputy blocks all signals and would die of a fault, so the kernel is asked to resolve it first.
bool is_accessible(const Operation& op) {
  constexpr u64 kPopulateRead = 22;
  constexpr u64 kPopulateWrite = 23;
  const u64 start = page_down(op.address);
  return sys(__NR_madvise, start, op.address + op.bytes - start,
             op.kind == Access::load ? kPopulateRead : kPopulateWrite) == 0;
}

template <typename Word>
long access_word(const Operation& op) {
  auto* const word = reinterpret_cast<Word*>(op.address);
  Word operand = 0;
  Word before = 0;
  if (op.kind != Access::load) memcpy(&operand, op.operands, sizeof operand);
  switch (op.kind) {
    case Access::load: before = __atomic_load_n(word, __ATOMIC_SEQ_CST); break;
    case Access::store: __atomic_store_n(word, operand, __ATOMIC_RELEASE); return 0;
    case Access::exchange: before = __atomic_exchange_n(word, operand, __ATOMIC_SEQ_CST); break;
    case Access::add: before = __atomic_fetch_add(word, operand, __ATOMIC_SEQ_CST); break;
    case Access::bit_and: before = __atomic_fetch_and(word, operand, __ATOMIC_SEQ_CST); break;
    case Access::bit_or: before = __atomic_fetch_or(word, operand, __ATOMIC_SEQ_CST); break;
    case Access::bit_xor: before = __atomic_fetch_xor(word, operand, __ATOMIC_SEQ_CST); break;
    case Access::compare_exchange:
      memcpy(&before, op.operands + sizeof operand, sizeof before);
      __atomic_compare_exchange_n(word, &before, operand, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST);
      break;
    default: return -EINVAL;
  }
  memcpy(op.before, &before, sizeof before);
  return 0;
}

// An aligned movdqa is atomic on processors with AVX. The engine's other code uses no vector registers, and the
// program's own are in its signal frame.
long access_vector(const Operation& op) {
  if (op.kind == Access::load) {
    asm volatile("movdqa (%0), %%xmm0; movdqu %%xmm0, (%1)" : : "r"(op.address), "r"(op.before) : "memory");
  } else if (op.kind == Access::store) {
    asm volatile("movdqu (%1), %%xmm0; movdqa %%xmm0, (%0)" : : "r"(op.address), "r"(op.operands) : "memory");
  } else if (op.kind == Access::compare_exchange) {
    struct {
      u64 low, high, expected_low, expected_high;
    } v{};
    memcpy(&v, op.operands, sizeof v);
    asm volatile("lock cmpxchg16b (%4)"
                 : "+a"(v.expected_low), "+d"(v.expected_high)
                 : "b"(v.low), "c"(v.high), "r"(op.address)
                 : "memory", "cc");
    memcpy(op.before, &v.expected_low, kVectorBytes);
  } else {
    return -EINVAL;
  }
  return 0;
}

long access_bytes(const Operation& op) {
  const bool loads = op.kind == Access::load;
  if (!loads && op.kind != Access::store) return -EINVAL;
  const Vector ours{loads ? op.before : op.operands, op.bytes};
  const Vector shared{reinterpret_cast<const void*>(op.address), op.bytes};
  const long done = sys(loads ? __NR_process_vm_readv : __NR_process_vm_writev, static_cast<u64>(sys(__NR_gettid)),
                        addr(&ours), 1, addr(&shared), 1, 0);
  return done == static_cast<long>(op.bytes) ? 0 : -EFAULT;
}

void digest_in_place(const void* operation) {
  const Operation& op = *static_cast<const Operation*>(operation);
  digest_memory(op.operands, {op.address, op.bytes}, nullptr, op.before);
}

long digest_blocks(SlotBlock& b, const wire::Call& call, const Operation& op) {
  if (op.bytes == 0 || (op.address | op.bytes) % kPageSize != 0) return -EINVAL;
  const u64 blocks = (op.bytes - 1) / wire::kDigestBlockBytes + 1;
  if (!in_scratch(call, call.args[3] - b.scratch, wire::kDigestKeyBytes) ||
      !in_scratch(call, call.args[4] - b.scratch, blocks * sizeof(wire::PageDigest)) ||
      !in_scratch(call, call.args[5] - b.scratch, wire::kDigestBlockBytes))
    return -EINVAL;
  if (seals_of(b).in.cipher != wire::Cipher::aes128_gcm) return -ENOSYS;
  if (!run_guarded({op.address, op.bytes}, digest_in_place, &op))
    digest_memory(op.operands, {op.address, op.bytes}, reinterpret_cast<u8*>(call.args[5]), op.before);
  return 0;
}

long gather(const SlotBlock& b, const wire::Call& call, const Operation& op) {
  const Vector room{op.before, call.args[5]};
  if (!in_scratch(call, call.args[3] - b.scratch, op.bytes) ||
      !in_scratch(call, call.args[4] - b.scratch, call.args[5]))
    return -EINVAL;
  const long got = sys(__NR_process_vm_readv, b.tid, addr(&room), 1, addr(op.operands), op.bytes / sizeof(Vector), 0);
  return failed(got) ? 0 : got;
}

// The checkpoint moves behind the instruction if, and only if, its store has taken place.
void complete_store(SlotBlock& b, const Operation& op, const void* registers) {
  static_assert(offsetof(SignalFrame, cs) - offsetof(SignalFrame, r8) == wire::kCompletedRegisters * sizeof(u64));
  if (memcmp(op.before, op.operands + op.bytes, op.bytes) != 0) return;
  memcpy(reinterpret_cast<u8*>(&frame_of(b)) + offsetof(SignalFrame, r8), registers,
         wire::kCompletedRegisters * sizeof(u64));
}

long perform(const Operation& op) {
  if (op.kind == Access::load && op.bytes > kPageSize) return access_bytes(op);  // The kernel copies these.
  const MappingLock mappings(MappingLock::Use::access);
  if (!is_accessible(op)) return -EFAULT;
  switch (op.bytes) {
    case sizeof(u8): return access_word<u8>(op);
    case sizeof(u16): return access_word<u16>(op);
    case sizeof(u32): return access_word<u32>(op);
    case sizeof(u64): return access_word<u64>(op);
    default: return op.bytes == kVectorBytes && op.address % kVectorBytes == 0 ? access_vector(op) : access_bytes(op);
  }
}

}  // namespace

long access_semaphore(Access kind, u64 address) {
  const MappingLock mappings(MappingLock::Use::access);
  if (!is_accessible({kind, address, sizeof(Semaphore), nullptr, nullptr})) return -EFAULT;
  auto& semaphore = *reinterpret_cast<Semaphore*>(address);
  return kind == Access::take_semaphore ? semaphore.take() : semaphore.post();
}

long access_memory(SlotBlock& b, const wire::Call& call) {
  const Operation op{static_cast<Access>(call.args[0]), call.args[1], call.args[2],
                     reinterpret_cast<const u8*>(call.args[3]), reinterpret_cast<u8*>(call.args[4])};
  if (op.kind == Access::digest) return digest_blocks(b, call, op);
  if (op.kind == Access::gather) return gather(b, call, op);
  if (op.kind == Access::take_semaphore || op.kind == Access::post_semaphore)
    return access_semaphore(op.kind, op.address);
  const u64 operand_bytes = op.kind == Access::compare_exchange ? 2 * op.bytes : op.bytes;
  if (op.bytes == 0 || op.bytes > call.scratch_bytes ||
      (op.kind != Access::load && !in_scratch(call, call.args[3] - b.scratch, operand_bytes)) ||
      (op.kind != Access::store && !in_scratch(call, call.args[4] - b.scratch, op.bytes)))
    return -EINVAL;
  if (op.kind != Access::compare_exchange || call.args[5] == 0) return perform(op);
  if (!in_scratch(call, call.args[5] - b.scratch, wire::kCompletedRegisters * sizeof(u64))) return -EINVAL;
  const long ret = perform(op);
  if (ret == 0) complete_store(b, op, reinterpret_cast<const void*>(call.args[5]));
  return ret;
}

// The kernel finds each word at one offset from its entry (set_robust_list(2)), and never reads the pending entry. So a
// list with one entry of our own can name any two words. The list in force is left alone, for SIGKILL may come now.
long register_robust_words(SlotBlock& b, u64 pending, u64 held) {
  constexpr u64 kInherits = 1;
  constexpr u64 kHeadBytes = 24;
  b.robust_turn ^= 1;
  RobustList& list = b.robust_turn != 0 ? b.robust_odd : b.robust_even;
  list.entry = addr(&list);
  list.first = held != 0 ? addr(&list.entry) | (held & kInherits) : addr(&list);
  list.offset = held != 0 ? (held & ~kInherits) - addr(&list.entry) : 0;
  list.pending = pending != 0 ? pending - list.offset : 0;
  return sys(__NR_set_robust_list, addr(&list), kHeadBytes);
}

}  // namespace omig::engine
