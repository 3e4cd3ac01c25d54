// SPDX-License-Identifier: Apache-2.0
// Restricted io_uring instances for socket I/O.
//
// Operations on a ring bypass seccomp. So each ring is limited, before it is enabled, to sending, receiving, polling,
// time-outs and cancelling, and a process that confines itself creates all its rings before it loads its filter.
#pragma once

#include <liburing.h>

#include <memory>
#include <mutex>
#include <vector>

#include "lib/base/error.h"

namespace omig {

class Ring {
 public:
  enum class Use {
    one_thread,  // Only the creating thread submits.
    any_thread,  // Threads take turns.
  };

  // Fails if the kernel forbids io_uring or OMIG_IO_URING=0 is set. The caller then uses plain system calls.
  static Expected<std::unique_ptr<Ring>> create(unsigned entries, Use use);

  Ring(const Ring&) = delete;
  Ring& operator=(const Ring&) = delete;
  ~Ring();

  io_uring* get() { return &ring_; }

 private:
  explicit Ring(const io_uring& ring) : ring_(ring) {}
  io_uring ring_;
};

// A fixed number of rings for page streams. The pool must outlive what is borrowed from it.
class RingPool {
 public:
  // The pool is empty where rings cannot be created.
  explicit RingPool(size_t rings);

  // Returns null if no ring is free. The ring goes back with the last copy of the pointer, and must be idle then.
  std::shared_ptr<Ring> borrow();

 private:
  std::mutex mutex_;  // Protects free_.
  std::vector<std::unique_ptr<Ring>> free_;
};

}  // namespace omig
