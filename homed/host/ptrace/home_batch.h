// SPDX-License-Identifier: Apache-2.0
// Executes several system calls in a frozen program with one stop, where injecting them would take two stops each. On
// a busy home each stop waits for a CPU.
//
// An int3 at the end would kill the program if its mover had died. So the last call unblocks a pending signal that the
// program ignores. That stops it if it is traced, and does nothing otherwise.
#pragma once

#include "homed/host/ptrace/trace.h"

namespace omig::host {

struct InjectedCall {
  long nr = 0;
  std::array<u64, 6> args{};
};

class HomeBatch {
 public:
  // All threads of the process are stopped, and `blocked` has the signals that any of them blocks. Returns nothing if
  // its engine is too old, or if it uses all signals that could serve.
  static std::optional<HomeBatch> of(pid_t pid, const EngineHead& head, u64 blocked);

  static u64 bytes_for(size_t calls) { return (calls + 1) * sizeof(BatchOp); }
  // `frame` is the address of a signal frame that continues the first thread, and `at` that of room for the calls above
  // it. The caller restores memory, registers and mask. Returns the results, or nothing if no call was made.
  std::optional<std::vector<long>> run(std::span<const InjectedCall> calls, u64 frame, u64 at) const;

 private:
  HomeBatch(pid_t pid, u64 entry, int signal) : pid_(pid), entry_(entry), signal_(signal) {}
  bool run_until_signal() const;

  pid_t pid_;
  u64 entry_;
  int signal_;
};

}  // namespace omig::host
