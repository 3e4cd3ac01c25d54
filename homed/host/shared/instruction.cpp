// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/instruction.h"

#include <Zydis/Decoder.h>

#include <algorithm>
#include <array>
#include <cstring>

namespace omig::host {
namespace {

constexpr u64 kByteBits = 8;

GeneralRegister enclosing_register(ZydisRegister name) {
  using R = user_regs_struct;
  constexpr std::array kByNumber{&R::rax, &R::rcx, &R::rdx, &R::rbx, &R::rsp, &R::rbp, &R::rsi, &R::rdi,
                                 &R::r8,  &R::r9,  &R::r10, &R::r11, &R::r12, &R::r13, &R::r14, &R::r15};
  const ZydisRegister whole = ZydisRegisterGetLargestEnclosing(ZYDIS_MACHINE_MODE_LONG_64, name);
  return kByNumber.at(static_cast<size_t>(ZydisRegisterGetId(whole)));
}

// The host runs on the guest's processor, which thus decides on the flags and on the upper half of rax.
template <typename Word>
void compare_and_exchange_copy(std::span<const u8> replacement, std::span<u8> operand, user_regs_struct* regs) {
  constexpr u64 kArithmeticFlags = 0x8d5;
  Word word = 0, source = 0;
  std::memcpy(&word, operand.data(), sizeof word);
  std::memcpy(&source, replacement.data(), sizeof source);
  u64 flags = 0;
  // The push must not touch the red zone.
  asm("cmpxchg %3, %1; lea -128(%%rsp), %%rsp; pushfq; pop %2; lea 128(%%rsp), %%rsp"
      : "+a"(regs->rax), "+m"(word), "=r"(flags)
      : "r"(source)
      : "cc");
  std::memcpy(operand.data(), &word, sizeof word);
  regs->eflags = (regs->eflags & ~kArithmeticFlags) | (flags & kArithmeticFlags);
}

class Decoded {
 public:
  explicit Decoded(const user_regs_struct& regs) : regs_(regs) {}

  bool decode(std::span<const u8> code) {
    ZydisDecoder decoder{};
    ZydisDecoderInit(&decoder, ZYDIS_MACHINE_MODE_LONG_64, ZYDIS_STACK_WIDTH_64);
    code_ = code;
    return ZYAN_SUCCESS(ZydisDecoderDecodeFull(&decoder, code.data(), code.size(), &decoded_, operands_.data()));
  }

  std::optional<Instruction> describe() const {
    constexpr u64 kLongModeCode = 0x33;
    constexpr u64 kTrapFlag = 0x100;
    if (regs_.cs != kLongModeCode || (regs_.eflags & kTrapFlag) != 0 || decoded_.address_width != 64 ||
        has(ZYDIS_ATTRIB_HAS_SEGMENT_FS | ZYDIS_ATTRIB_HAS_SEGMENT_GS))
      return std::nullopt;
    if (decoded_.meta.category == ZYDIS_CATEGORY_STRINGOP) return describe_string();
    const ZydisDecodedOperand* const memory = only_memory_operand();
    if (memory == nullptr) return std::nullopt;
    constexpr u8 kX87Opcodes = 0xd8;
    Instruction instruction{
        .length = decoded_.length, .address = address_of(memory->mem), .bytes = memory->size / kByteBits};
    instruction.uses_x87 = decoded_.opcode_map == ZYDIS_OPCODE_MAP_DEFAULT && (decoded_.opcode & ~7) == kX87Opcodes;
    constexpr u8 kMovToRegister = 0x8b;
    if (decoded_.mnemonic == ZYDIS_MNEMONIC_MOV && decoded_.opcode == kMovToRegister)
      instruction.loaded_register = enclosing_register(operands_[0].reg.value);
    classify(*memory, &instruction);
    relocate(&instruction);
    return instruction;
  }

 private:
  bool has(ZydisInstructionAttributes attributes) const { return (decoded_.attributes & attributes) != 0; }

  u64 value_of(ZydisRegister name) const {
    if (name == ZYDIS_REGISTER_NONE) return 0;
    if (name == ZYDIS_REGISTER_RIP) return regs_.rip + decoded_.length;
    const u64 value = regs_.*enclosing_register(name);
    return name >= ZYDIS_REGISTER_AH && name <= ZYDIS_REGISTER_BH ? value >> kByteBits : value;
  }

  u64 value_of(const ZydisDecodedOperand& operand) const {
    return operand.type == ZYDIS_OPERAND_TYPE_IMMEDIATE ? operand.imm.value.u : value_of(operand.reg.value);
  }

  u64 address_of(const ZydisDecodedOperandMem& memory) const {
    return value_of(memory.base) + value_of(memory.index) * memory.scale + static_cast<u64>(memory.disp.value);
  }

  // With a number in a register, bt and its like can reach bits outside their operand.
  bool reaches_beyond_operand() const {
    const bool tests_bit = decoded_.mnemonic == ZYDIS_MNEMONIC_BT || decoded_.mnemonic == ZYDIS_MNEMONIC_BTC ||
                           decoded_.mnemonic == ZYDIS_MNEMONIC_BTR || decoded_.mnemonic == ZYDIS_MNEMONIC_BTS;
    return tests_bit && operands_[1].type == ZYDIS_OPERAND_TYPE_REGISTER && value_of(operands_[1]) >= operands_[0].size;
  }

  const ZydisDecodedOperand* only_memory_operand() const {
    constexpr u8 kRegisterMode = 3;
    const auto all = std::span(operands_).first(decoded_.operand_count);
    if (!has(ZYDIS_ATTRIB_HAS_MODRM) || decoded_.raw.modrm.mod == kRegisterMode ||
        decoded_.meta.branch_type != ZYDIS_BRANCH_TYPE_NONE || reaches_beyond_operand() ||
        std::ranges::count(all, ZYDIS_OPERAND_TYPE_MEMORY, &ZydisDecodedOperand::type) != 1)
      return nullptr;
    const ZydisDecodedOperand& found = *std::ranges::find(all, ZYDIS_OPERAND_TYPE_MEMORY, &ZydisDecodedOperand::type);
    const bool fits = found.size >= kByteBits && found.size <= kWidestOperand * kByteBits;
    return found.mem.type == ZYDIS_MEMOP_TYPE_MEM && fits ? &found : nullptr;
  }

  std::optional<Instruction> describe_string() const {
    constexpr u64 kDirectionFlag = 0x400;
    constexpr u8 kMovs = 0xa4;
    constexpr u8 kStos = 0xaa;
    const int opcode = decoded_.opcode & ~1;
    if ((opcode != kMovs && opcode != kStos) || (regs_.eflags & kDirectionFlag) != 0 || has(ZYDIS_ATTRIB_HAS_REPNE))
      return std::nullopt;
    return Instruction{.kind = opcode == kMovs ? Instruction::Kind::copy : Instruction::Kind::fill,
                       .length = decoded_.length,
                       .bytes = operands_[0].size / kByteBits,
                       .repeats = has(ZYDIS_ATTRIB_HAS_REP)};
  }

  // Home does these in one round trip, however hard others compete for the word.
  std::optional<std::pair<wire::Access, u64>> as_atomic() const {
    using wire::Access;
    const ZydisDecodedOperand& other = operands_[operands_[0].type == ZYDIS_OPERAND_TYPE_MEMORY ? 1 : 0];
    switch (decoded_.mnemonic) {
      case ZYDIS_MNEMONIC_XCHG: return {{Access::exchange, value_of(other)}};
      case ZYDIS_MNEMONIC_ADD:
      case ZYDIS_MNEMONIC_XADD: return {{Access::add, value_of(other)}};
      case ZYDIS_MNEMONIC_SUB: return {{Access::add, -value_of(other)}};
      case ZYDIS_MNEMONIC_INC: return {{Access::add, 1}};
      case ZYDIS_MNEMONIC_DEC: return {{Access::add, ~0ULL}};
      case ZYDIS_MNEMONIC_AND: return {{Access::bit_and, value_of(other)}};
      case ZYDIS_MNEMONIC_OR: return {{Access::bit_or, value_of(other)}};
      case ZYDIS_MNEMONIC_XOR: return {{Access::bit_xor, value_of(other)}};
      case ZYDIS_MNEMONIC_NOT: return {{Access::bit_xor, ~0ULL}};
      case ZYDIS_MNEMONIC_CMPXCHG: return {{Access::compare_exchange, value_of(other)}};
      default: return std::nullopt;
    }
  }

  // Every store with a VEX or EVEX prefix counts as masked, for that costs no round trip and needs no list of them.
  void classify(const ZydisDecodedOperand& memory, Instruction* instruction) const {
    using Kind = Instruction::Kind;
    if ((memory.actions & ZYDIS_OPERAND_ACTION_MASK_WRITE) == 0) return;
    if (decoded_.encoding != ZYDIS_INSTRUCTION_ENCODING_LEGACY) {
      instruction->kind = Kind::masked_store;
    } else if ((memory.actions & ZYDIS_OPERAND_ACTION_MASK_READ) == 0) {
      instruction->kind = Kind::store;
    } else if (const auto atomic = as_atomic()) {
      instruction->kind = Kind::atomic;
      instruction->operation = atomic->first;
      instruction->operands.resize(2 * instruction->bytes);
      std::memcpy(instruction->operands.data(), &atomic->second, instruction->bytes);
      std::memcpy(instruction->operands.data() + instruction->bytes, &regs_.rax, instruction->bytes);
    } else {
      instruction->kind = has(ZYDIS_ATTRIB_HAS_LOCK) ? Kind::locked_update : Kind::update;
    }
  }

  // Mode 0 with r/m 5 means rip plus 32 bits in every encoding, whatever the prefixes say of base and index.
  void relocate(Instruction* instruction) const {
    constexpr u8 kRegisterField = 0x38;
    constexpr u8 kRelativeToRip = 5;
    const size_t modrm_at = decoded_.raw.modrm.offset;
    const size_t rest_at = modrm_at + (has(ZYDIS_ATTRIB_HAS_SIB) ? 2 : 1) + decoded_.raw.disp.size / kByteBits;
    const auto head = code_.first(modrm_at + 1);
    const auto rest = code_.first(decoded_.length).subspan(rest_at);
    std::vector<u8>& code = instruction->relocated;
    code.resize(head.size() + sizeof(i32) + rest.size());
    std::ranges::copy(head, code.data());
    code[modrm_at] = (code[modrm_at] & kRegisterField) | kRelativeToRip;
    instruction->displacement_at = head.size();
    std::ranges::copy(rest, code.data() + head.size() + sizeof(i32));
  }

  const user_regs_struct& regs_;
  std::span<const u8> code_;
  ZydisDecodedInstruction decoded_{};
  std::array<ZydisDecodedOperand, ZYDIS_MAX_OPERAND_COUNT> operands_{};
};

}  // namespace

std::optional<Instruction> decode_instruction(std::span<const u8> code, const user_regs_struct& regs) {
  Decoded decoded(regs);
  std::optional<Instruction> instruction = decoded.decode(code) ? decoded.describe() : std::nullopt;
  return instruction && instruction->relocated.size() <= kLongestInstruction ? instruction : std::nullopt;
}

std::optional<user_regs_struct> emulate(const Instruction& instruction, user_regs_struct regs, std::span<u8> operand) {
  constexpr u64 kAlignmentCheck = 1 << 18;
  if (operand.size() < sizeof(u32) || (regs.eflags & kAlignmentCheck) != 0) return std::nullopt;
  if (instruction.loaded_register != nullptr) {
    u64 value = 0;
    std::memcpy(&value, operand.data(), operand.size());
    regs.*instruction.loaded_register = value;
  } else if (instruction.operation != wire::Access::compare_exchange) {
    return std::nullopt;
  } else if (operand.size() == sizeof(u32)) {
    compare_and_exchange_copy<u32>(instruction.operands, operand, &regs);
  } else {
    compare_and_exchange_copy<u64>(instruction.operands, operand, &regs);
  }
  regs.rip += instruction.length;
  return regs;
}

}  // namespace omig::host
