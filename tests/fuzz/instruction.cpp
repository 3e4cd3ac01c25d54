// SPDX-License-Identifier: Apache-2.0
// The instruction at which a guest has faulted on shared memory, and then its registers. The guest chooses both.
#include "homed/host/shared/instruction.h"

#include <bit>

#include "tests/fuzz/fuzz.h"

namespace {

using namespace omig;
using host::Instruction;

// These are in the order of Instruction::Kind.
const std::initializer_list<std::string_view> kKinds{"load",   "store",         "masked store", "atomic",
                                                     "update", "locked update", "copy",         "fill"};
const fuzz::Goals goals(kKinds);

// The trampoline executes this form. It must be the same access, at the address that the host fills in.
void check_relocation(const Instruction& original, const user_regs_struct& regs) {
  constexpr i32 kDisplacement = 0x1234;
  std::vector<u8> code = original.relocated;
  CLAIM(original.displacement_at + sizeof kDisplacement <= code.size());
  std::memcpy(&code[original.displacement_at], &kDisplacement, sizeof kDisplacement);
  const std::optional<Instruction> moved = host::decode_instruction(code, regs);
  CLAIM(moved && moved->length == code.size());
  CLAIM(moved->address == regs.rip + code.size() + kDisplacement);
  CLAIM(moved->kind == original.kind && moved->bytes == original.bytes);
  CLAIM(moved->operation == original.operation && moved->operands == original.operands);
}

}  // namespace

int LLVMFuzzerTestOneInput(const u8* data, size_t bytes) {
  constexpr u64 kLongModeCode = 0x33;
  const std::vector<u8> code(data, data + std::min(bytes, host::kLongestInstruction));
  auto regs = fuzz::Bytes(data + code.size(), bytes - code.size()).take<user_regs_struct>();
  regs.cs ^= kLongModeCode;  // A short input then stands for an ordinary thread.
  const std::optional<Instruction> found = host::decode_instruction(code, regs);
  if (!found) return 0;
  goals.reached(std::data(kKinds)[static_cast<size_t>(found->kind)]);
  CLAIM(found->length >= 1 && found->length <= code.size());
  CLAIM(found->bytes >= 1 && found->bytes <= host::kWidestOperand);
  CLAIM(!host::decode_instruction(std::span(code).first(found->length - 1), regs));
  const bool is_string = found->kind == Instruction::Kind::copy || found->kind == Instruction::Kind::fill;
  const bool is_atomic = found->kind == Instruction::Kind::atomic;
  if (is_string || is_atomic) CLAIM(std::has_single_bit(found->bytes) && found->bytes <= sizeof(u64));
  if (is_atomic) CLAIM(found->operands.size() == 2 * found->bytes);
  std::vector<u8> operand(found->bytes);
  if (host::emulate(*found, regs, operand)) CLAIM(found->bytes == sizeof(u32) || found->bytes == sizeof(u64));
  if (!is_string) check_relocation(*found, regs);
  return 0;
}
