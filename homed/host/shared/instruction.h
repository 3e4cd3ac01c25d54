// SPDX-License-Identifier: Apache-2.0
// What an x86-64 instruction does to its operand in memory. Everything else that it does is left to the processor,
// which executes it on a copy of that operand (trampoline.h), except for the two instructions of semaphores.
#pragma once

#include <sys/user.h>

#include <optional>
#include <span>
#include <vector>

#include "lib/wire/access.h"

namespace omig::host {

inline constexpr size_t kLongestInstruction = 15;
inline constexpr size_t kWidestOperand = 64;

using GeneralRegister = decltype(&user_regs_struct::rax);

struct Instruction {
  enum class Kind {
    load,
    store,
    masked_store,   // It may leave some bytes of its operand alone.
    atomic,         // `operation` has the same effect on memory.
    update,         // It loads and stores, and others may come between the two.
    locked_update,  // Nobody may.
    copy,           // This is movs.
    fill,           // This is stos.
  };

  Kind kind = Kind::load;
  u64 length = 0;
  u64 address = 0;  // A string instruction has its addresses in rsi and rdi.
  u64 bytes = 0;    // For a string instruction this is the size of an element.
  bool repeats = false;
  bool uses_x87 = false;
  GeneralRegister loaded_register = nullptr;  // A plain mov loads into this.
  wire::Access operation = wire::Access::load;
  std::vector<u8> operands;
  // This is the same instruction with an address relative to rip, which is to be filled in at `displacement_at`.
  std::vector<u8> relocated;
  size_t displacement_at = 0;

  // Returns false if it has faulted at this address only to read it.
  bool stores_to(u64 fault, const user_regs_struct& regs) const {
    return kind == Kind::copy ? fault - regs.rdi < bytes : kind != Kind::load;
  }
};

// Returns nothing for an instruction that cannot be executed on a copy of its operand.
std::optional<Instruction> decode_instruction(std::span<const u8> code, const user_regs_struct& regs);

// Returns the registers behind a mov or cmpxchg of 4 or 8 bytes that finds `operand` in memory, and leaves there what
// it stores. Returns nothing for any other instruction.
std::optional<user_regs_struct> emulate(const Instruction& instruction, user_regs_struct regs, std::span<u8> operand);

}  // namespace omig::host
