// SPDX-License-Identifier: Apache-2.0
#include "homed/host/sandbox/sharing_filter.h"

#include <linux/futex.h>
#include <sys/syscall.h>

#include <algorithm>
#include <csignal>

namespace omig::host {
namespace {

static_assert(kRemoteSlotsStart >= kEngineEnd);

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

constexpr auto kPointersToSemaphores = std::to_array<PointerArgument>(
    {{SYS_futex, 0}, {SYS_mmap, 0, 1}, {SYS_munmap, 0, 1}, {SYS_mprotect, 0, 1}, {SYS_mremap, 0, 1}});

// The addresses that the first three use are in memory, where a filter cannot look. For the last, see note_yield().
constexpr std::array<u32, 4> kAlwaysTrapped{kFutexWaitv, kFutexRequeue, SYS_sigaltstack, SYS_sched_yield};

}  // namespace

std::span<const PointerArgument> pointers_of_local_calls() { return kPointers; }

bool is_futex_wait(u32 nr, const std::array<u64, 6>& args) {
  const u32 command = static_cast<u32>(args[1]) & FUTEX_CMD_MASK;
  return nr == kFutexWaitv || nr == kFutexWait ||
         (nr == SYS_futex && (command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET));
}

SharingFilter::SharingFilter(std::span<const image::Vma> vmas, bool has_slots) {
  for (const image::Vma& vma : vmas)
    if ((vma.flags & image::kRemote) != 0) addresses_.add(vma.start, vma.end);
  addresses_.coarsen();
  is_full_ = !is_empty() || has_slots;
  if (is_full_ || std::ranges::none_of(vmas, touches_remote_slots)) addresses_.add(kRemoteSlotsStart, kRemoteSlotsEnd);
}

std::span<const PointerArgument> SharingFilter::pointers() const {
  return is_full_ ? pointers_of_local_calls() : kPointersToSemaphores;
}

std::span<const u32> SharingFilter::always_trapped() const {
  return is_full_ ? kAlwaysTrapped : std::span<const u32>();
}

bool SharingFilter::traps(u32 nr, const std::array<u64, 6>& args) const {
  if (is_empty()) return false;
  if (std::ranges::count(always_trapped(), nr) != 0) return true;
  if (nr == SYS_rt_sigaction && static_cast<u32>(args[0]) == SIGBUS) return true;
  return std::ranges::any_of(
      pointers(), [&](const PointerArgument& pointer) { return pointer.nr == nr && addresses_.traps(pointer, args); });
}

std::vector<sock_filter> SharingFilter::program() const {
  if (is_empty()) return {};
  using namespace bpf;
  std::vector<sock_filter> program = prologue();
  for (const u32 nr : always_trapped()) program.insert(program.end(), {jump(BPF_JEQ, nr, 0, 1), notify_host()});
  program.insert(program.end(), {jump(BPF_JEQ, SYS_rt_sigaction, 0, 4), load_word(offset_of_argument(0)),
                                 jump(BPF_JEQ, SIGBUS, 0, 1), notify_host(), load_number()});
  for (const PointerArgument& pointer : pointers()) addresses_.append_check(pointer, &program);
  return program;
}

}  // namespace omig::host
