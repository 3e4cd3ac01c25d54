// SPDX-License-Identifier: Apache-2.0
// The kernel gives each descriptor of the engine's the lowest free number at first, and the engine raises RLIMIT_NOFILE
// to move it. A readers-writer lock keeps the calls of the program's other threads from meeting either.
// The relay thread must use neither class, because whoever stops it waits for it with state().lock held.
#pragma once

#include "lib/wire/link.h"

namespace omig::engine {

// This is held around one of the program's calls. It does nothing unless that depends on free numbers or their limit.
class SharedTableLock {
 public:
  explicit SharedTableLock(const wire::Call& call);
  ~SharedTableLock();
  SharedTableLock(const SharedTableLock&) = delete;
  SharedTableLock& operator=(const SharedTableLock&) = delete;

 private:
  bool is_held_;
  u32 epoch_ = 0;
};

// Waits for those calls. The caller has state().lock, which keeps new ones out.
void await_table_users();

// This has state().lock, and has waited for those calls.
class ExclusiveTableLock {
 public:
  ExclusiveTableLock();
  ~ExclusiveTableLock();
  ExclusiveTableLock(const ExclusiveTableLock&) = delete;
  ExclusiveTableLock& operator=(const ExclusiveTableLock&) = delete;
};

}  // namespace omig::engine
