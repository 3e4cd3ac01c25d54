// SPDX-License-Identifier: Apache-2.0
#include "homed/host/sandbox/address_filter.h"

#include <linux/audit.h>

#include <algorithm>
#include <utility>

namespace omig::host {
namespace {

using namespace bpf;

constexpr u32 kUnitBits = 16;

u32 unit_of(u64 bytes) { return static_cast<u32>(bytes >> kUnitBits); }

// Leaves unit_of() the argument in the accumulator.
void append_unit_of(u32 argument, std::vector<sock_filter>* program) {
  const size_t low = offset_of_argument(argument);
  program->insert(program->end(),
                  {load_word(low), statement(BPF_ALU | BPF_RSH | BPF_K, kUnitBits), statement(BPF_MISC | BPF_TAX),
                   load_word(low + sizeof(u32)), statement(BPF_ALU | BPF_LSH | BPF_K, kUnitBits),
                   statement(BPF_ALU | BPF_OR | BPF_X)});
}

}  // namespace

std::vector<sock_filter> bpf::prologue() {
  return {load_word(offsetof(seccomp_data, arch)), jump(BPF_JEQ, AUDIT_ARCH_X86_64, 1, 0),
          statement(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS), load_number()};
}

void AddressFilter::add(u64 start, u64 end) { spans_.push_back({unit_of(start), unit_of(end - 1)}); }

void AddressFilter::coarsen() {
  constexpr size_t kMostSpans = 8;
  const std::vector<Span> all = std::exchange(spans_, {});
  std::vector<u32> gaps;
  for (size_t i = 1; i < all.size(); ++i) gaps.push_back(all[i].first - all[i - 1].last);
  std::ranges::sort(gaps, std::greater());
  const u32 widest_closed = std::max(gaps.size() < kMostSpans ? 0 : gaps[kMostSpans - 1], 1U);
  for (const Span& span : all) {
    if (spans_.empty() || span.first - spans_.back().last > widest_closed) spans_.push_back(span);
    spans_.back().last = span.last;
  }
}

bool AddressFilter::traps(const PointerArgument& pointer, const std::array<u64, 6>& args) const {
  const u32 first = unit_of(args.at(pointer.address));
  const u32 last = first + 1 + (pointer.length != 0 ? unit_of(args.at(pointer.length)) : 0);
  return std::ranges::any_of(spans_, [&](const Span& span) { return first <= span.last && last >= span.first; });
}

// The first unit is kept in memory cell 0, and the last in cell 1.
void AddressFilter::append_check(const PointerArgument& pointer, std::vector<sock_filter>* program) const {
  std::vector<sock_filter> check;
  append_unit_of(pointer.address, &check);
  check.push_back(statement(BPF_ST, 0));
  if (pointer.length != 0) {
    append_unit_of(pointer.length, &check);
    check.insert(check.end(), {statement(BPF_LDX | BPF_MEM, 0), statement(BPF_ALU | BPF_ADD | BPF_X)});
  }
  check.insert(check.end(), {statement(BPF_ALU | BPF_ADD, 1), statement(BPF_ST, 1)});
  for (const Span& span : spans_)
    check.insert(check.end(), {statement(BPF_LD | BPF_MEM, 0), jump(BPF_JGT, span.last, 3, 0),
                               statement(BPF_LD | BPF_MEM, 1), jump(BPF_JGE, span.first, 0, 1), notify_host()});
  check.push_back(load_number());
  program->push_back(jump(BPF_JEQ, pointer.nr, 0, check.size()));
  program->insert(program->end(), check.begin(), check.end());
}

}  // namespace omig::host
