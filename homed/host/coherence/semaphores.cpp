// SPDX-License-Identifier: Apache-2.0
#include "homed/host/coherence/semaphores.h"

#include <semaphore.h>

#include <cstring>

#include "lib/abi/direct_calls.h"
#include "lib/image/anchor.h"

namespace omig::host {

// Checkpoints and borrowed pages know only single instructions. A child of vfork has its parent's page.
std::optional<wire::Access> semaphore_access_of(GuestThread& thread, const Instruction& instruction,
                                                const user_regs_struct& regs) {
  const Guest& guest = *thread.guest;
  if (instruction.kind != Instruction::Kind::atomic || instruction.bytes != sizeof(u64) ||
      !guest.deputy.can(wire::kAbleToUseSemaphores) || guest.protection.is_exact || guest.borrowed.is_on() ||
      guest.is_of_vfork || !guest.remote.covers(instruction.address, sizeof(sem_t)))
    return std::nullopt;
  if (instruction.operation == wire::Access::bit_or && instruction.address == regs.rdi) {
    if (regs.rdx == direct::kTakeSemaphore) return wire::Access::take_semaphore;
    if (regs.rdx == direct::kPostSemaphore) return wire::Access::post_semaphore;
  }
  const u32 yes = 1;
  write_memory(thread.tid, kAnchorAddress + offsetof(direct::GuestPage, serves_semaphores), &yes, sizeof yes);
  return std::nullopt;
}

// Giving it back could overflow only after others had posted it two billion times.
void note_semaphore_taken(GuestThread& thread, u64 address, u64 value) {
  constexpr u64 kSmallValue = 1 << 16;
  thread.low_semaphore = value != 0 && value <= kSmallValue ? address : 0;
}

void note_semaphore_exchanged(GuestThread& thread, const Instruction& instruction, std::span<const u8> found) {
  if (instruction.kind != Instruction::Kind::atomic || instruction.operation != wire::Access::compare_exchange ||
      found.size() != sizeof(u64))
    return;
  u32 value = 0;  // The upper half counts the waiters.
  std::memcpy(&value, found.data(), sizeof value);
  note_semaphore_taken(thread, instruction.address, value);
}

// Others may be waiting for it, so it leaves at once.
bool post_semaphore(GuestThread& thread, u64 address) {
  Guest& guest = *thread.guest;
  if (thread.low_semaphore != address) return false;  // A queue posts another one while it holds its lock.
  thread.low_semaphore = 0;
  if (!guest.can_post()) return false;
  guest.cache.descriptors.publish_all();
  guest.cache.outbox.post({wire::kAccessCall, {static_cast<u64>(wire::Access::post_semaphore), address}}, {},
                          LateError::of(guest.remote.path_at(address)));
  guest.cache.outbox.flush(true);
  return true;
}

}  // namespace omig::host
