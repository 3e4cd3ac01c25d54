// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/restarted_call.h"

#include <linux/futex.h>
#include <poll.h>
#include <sys/syscall.h>

#include <array>
#include <cstring>
#include <ctime>
#include <optional>

#include "homed/host/ptrace/timed_wait.h"
#include "homed/host/ptrace/trace.h"

namespace omig::host {
namespace {

// glibc before 2.41 and Go have `mov $number,%eax; syscall`.
std::optional<u64> number_in_code(pid_t pid, u64 rip) {
  constexpr u8 kMoveToEax = 0xb8;
  std::array<u8, 7> code{};
  if (!read_memory(pid, rip - code.size(), code.data(), code.size()) || code[0] != kMoveToEax) return std::nullopt;
  u32 number = 0;
  std::memcpy(&number, &code[1], sizeof number);
  if (number != SYS_poll && number != SYS_nanosleep && number != SYS_clock_nanosleep && number != SYS_futex)
    return std::nullopt;
  return number;
}

bool is_time(pid_t pid, u64 address) {
  timespec time{};
  return read_memory(pid, address, &time, sizeof time) && time.tv_sec >= 0 && time.tv_nsec >= 0 &&
         time.tv_nsec < 1'000'000'000;
}

// CPU clocks have negative numbers.
bool is_clock(u64 argument) {
  const auto clock = static_cast<i32>(argument);
  if (clock < 0) return argument == static_cast<u64>(i64{clock}) || argument == static_cast<u32>(clock);
  return argument <= CLOCK_TAI;
}

// musl, later glibc and `syscall` take the number in a register, which the call overwrites. A poll of no descriptors
// can look like a sleep without a place for the rest. That is harmless, because home's kernel finishes such a sleep.
u64 number_by_arguments(pid_t pid, const std::array<u64, 6>& args) {
  const u64 operation = static_cast<u32>(args[1]) & static_cast<u32>(FUTEX_CMD_MASK);
  u32 word = 0;
  const bool may_be_futex = (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET) && args[0] % sizeof word == 0 &&
                            read_memory(pid, args[0], &word, sizeof word);
  if (may_be_futex && is_time(pid, args[3])) return SYS_futex;
  if (is_clock(args[0]) && static_cast<u32>(args[1]) == 0 && is_time(pid, args[2])) return SYS_clock_nanosleep;
  if (is_time(pid, args[0]) && (args[1] == 0 || is_time(pid, args[1]))) return SYS_nanosleep;
  // The program may have changed a futex's time-out since, and poll would write to the memory behind that futex.
  if (may_be_futex && args[3] != 0) return SYS_restart_syscall;
  const u64 count = static_cast<u32>(args[1]);
  pollfd last{};
  if (count == 0 || read_memory(pid, args[0] + (count - 1) * sizeof last, &last, sizeof last)) return SYS_poll;
  return SYS_restart_syscall;
}

}  // namespace

u64 interrupted_call(pid_t pid, const user_regs_struct& stop) {
  if (stop.orig_rax != SYS_restart_syscall || static_cast<long>(stop.rax) != kRestartBlock) return stop.orig_rax;
  if (const auto number = number_in_code(pid, stop.rip)) return *number;
  return number_by_arguments(pid, arguments_of(stop));
}

}  // namespace omig::host
