// SPDX-License-Identifier: Apache-2.0
#include "homed/host/sandbox/sharing_filter.h"

#include <linux/audit.h>
#include <linux/futex.h>
#include <linux/seccomp.h>
#include <sys/syscall.h>

#include <algorithm>
#include <csignal>
#include <cstddef>

namespace omig::host {
namespace {

static_assert(kRemoteSlotsStart >= kEngineEnd);

constexpr u32 kUnitBits = 16;
constexpr size_t kMostSpans = 8;
constexpr u32 kFutexWaitv = 449;
constexpr u32 kFutexWake = 454;
constexpr u32 kFutexWait = 455;
constexpr u32 kFutexRequeue = 456;

constexpr auto kPointers = std::to_array<PointerArgument>({
    {SYS_futex, 0},           {SYS_futex, 3},          {SYS_futex, 4},           {kFutexWake, 0},
    {kFutexWait, 0},          {kFutexWait, 4},         {SYS_mmap, 0, 1},         {SYS_munmap, 0, 1},
    {SYS_mprotect, 0, 1},     {SYS_mremap, 0, 1},      {SYS_mremap, 4, 2},       {SYS_mincore, 0, 1},
    {SYS_mincore, 2},         {SYS_getrandom, 0, 1},   {SYS_clock_gettime, 1},   {SYS_clock_getres, 1},
    {SYS_gettimeofday, 0},    {SYS_time, 0},           {SYS_clock_nanosleep, 2}, {SYS_getcpu, 0},
    {SYS_getcpu, 1},          {SYS_rt_sigprocmask, 1}, {SYS_rt_sigprocmask, 2},  {SYS_rt_sigaction, 1},
    {SYS_rt_sigaction, 2},    {SYS_rt_sigpending, 0},  {SYS_rt_sigsuspend, 0},   {SYS_set_tid_address, 0},
    {SYS_set_robust_list, 0},
});

// The addresses that the first three use are in memory, where a filter cannot look. For the last, see note_yield().
constexpr std::array<u32, 4> kAlwaysTrapped{kFutexWaitv, kFutexRequeue, SYS_sigaltstack, SYS_sched_yield};

u32 unit_of(u64 bytes) { return static_cast<u32>(bytes >> kUnitBits); }

sock_filter statement(u16 code, u32 value = 0) { return {code, 0, 0, value}; }
sock_filter jump(u16 test, u32 value, size_t if_true, size_t if_false) {
  return {static_cast<u16>(BPF_JMP | test | BPF_K), static_cast<u8>(if_true), static_cast<u8>(if_false), value};
}
sock_filter load_word(size_t offset) { return statement(BPF_LD | BPF_W | BPF_ABS, static_cast<u32>(offset)); }
sock_filter notify_host() { return statement(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF); }
size_t offset_of_argument(u32 index) { return offsetof(seccomp_data, args) + index * sizeof(u64); }

// Leaves unit_of() the argument in the accumulator.
void append_unit_of(u32 argument, std::vector<sock_filter>* program) {
  const size_t low = offset_of_argument(argument);
  program->insert(program->end(),
                  {load_word(low), statement(BPF_ALU | BPF_RSH | BPF_K, kUnitBits), statement(BPF_MISC | BPF_TAX),
                   load_word(low + sizeof(u32)), statement(BPF_ALU | BPF_LSH | BPF_K, kUnitBits),
                   statement(BPF_ALU | BPF_OR | BPF_X)});
}

}  // namespace

std::span<const PointerArgument> pointers_of_local_calls() { return kPointers; }

bool is_futex_wait(u32 nr, const std::array<u64, 6>& args) {
  const u32 command = static_cast<u32>(args[1]) & FUTEX_CMD_MASK;
  return nr == kFutexWaitv || nr == kFutexWait ||
         (nr == SYS_futex && (command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET));
}

// Where there are too many spans, the smallest gaps are closed.
SharingFilter::SharingFilter(std::span<const image::Vma> vmas, bool has_slots) {
  std::vector<Span> all;
  for (const image::Vma& vma : vmas)
    if ((vma.flags & image::kRemote) != 0) all.push_back({unit_of(vma.start), unit_of(vma.end - 1)});
  std::vector<u32> gaps;
  for (size_t i = 1; i < all.size(); ++i) gaps.push_back(all[i].first - all[i - 1].last);
  std::ranges::sort(gaps, std::greater());
  const u32 widest_closed = std::max(gaps.size() < kMostSpans ? 0 : gaps[kMostSpans - 1], 1U);
  for (const Span& span : all) {
    if (spans_.empty() || span.first - spans_.back().last > widest_closed) spans_.push_back(span);
    spans_.back().last = span.last;
  }
  if (is_on() || has_slots) spans_.push_back({unit_of(kRemoteSlotsStart), unit_of(kRemoteSlotsEnd - 1)});
}

bool SharingFilter::traps(u32 nr, const std::array<u64, 6>& args) const {
  if (!is_on()) return false;
  if (std::ranges::count(kAlwaysTrapped, nr) != 0) return true;
  if (nr == SYS_rt_sigaction && static_cast<u32>(args[0]) == SIGBUS) return true;
  return std::ranges::any_of(kPointers, [&](const PointerArgument& pointer) {
    const u32 first = unit_of(args.at(pointer.address));
    const u32 last = first + 1 + (pointer.length != 0 ? unit_of(args.at(pointer.length)) : 0);
    return pointer.nr == nr &&
           std::ranges::any_of(spans_, [&](const Span& span) { return first <= span.last && last >= span.first; });
  });
}

// The first unit is kept in memory cell 0, and the last in cell 1.
void SharingFilter::append_check(const PointerArgument& pointer, std::vector<sock_filter>* program) const {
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
  check.push_back(load_word(offsetof(seccomp_data, nr)));
  program->push_back(jump(BPF_JEQ, pointer.nr, 0, check.size()));
  program->insert(program->end(), check.begin(), check.end());
}

std::vector<sock_filter> SharingFilter::program() const {
  if (!is_on()) return {};
  std::vector<sock_filter> program{load_word(offsetof(seccomp_data, arch)), jump(BPF_JEQ, AUDIT_ARCH_X86_64, 1, 0),
                                   statement(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS),
                                   load_word(offsetof(seccomp_data, nr))};
  for (const u32 nr : kAlwaysTrapped) program.insert(program.end(), {jump(BPF_JEQ, nr, 0, 1), notify_host()});
  program.insert(program.end(), {jump(BPF_JEQ, SYS_rt_sigaction, 0, 4), load_word(offset_of_argument(0)),
                                 jump(BPF_JEQ, SIGBUS, 0, 1), notify_host(), load_word(offsetof(seccomp_data, nr))});
  for (const PointerArgument& pointer : kPointers) append_check(pointer, &program);
  return program;
}

}  // namespace omig::host
