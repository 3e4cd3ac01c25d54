// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <list>
#include <mutex>
#include <vector>

#include "lib/base/types.h"

namespace omig {

// Sealed records in the order in which they were sent, each in a buffer of its own. Buffers are used again, because
// faulting in fresh memory costs more than sealing it. The links of a process share the large ones.
class KeptRecords {
 public:
  using Records = std::list<std::vector<u8>>;

  const Records& all() const { return records_; }
  bool empty() const { return records_.empty(); }

  // Returns an empty buffer behind the others.
  std::vector<u8>& add(size_t bytes) {
    if (bytes > kSmallBytes) {
      Pool& pool = shared_pool();
      const std::lock_guard lock(pool.mutex);
      take_from(pool.buffers);
    } else {
      take_from(spare_);
    }
    records_.back().clear();
    return records_.back();
  }

  void drop_first() {
    if (records_.front().capacity() <= kSmallBytes) return give_to(spare_, 1);
    Pool& pool = shared_pool();
    const std::lock_guard lock(pool.mutex);
    give_to(pool.buffers, kMostPooled);
  }

 private:
  static constexpr size_t kSmallBytes = 8 << 10, kMostPooled = 96;
  struct Pool {
    std::mutex mutex;
    Records buffers;
  };
  // It is never destroyed, because other threads may send during exit.
  static Pool& shared_pool() {
    static Pool* const pool = new Pool;
    return *pool;
  }

  void take_from(Records& unused) {
    if (unused.empty()) unused.emplace_back();
    records_.splice(records_.end(), unused, unused.begin());
  }
  void give_to(Records& unused, size_t most) {
    if (unused.size() < most) return unused.splice(unused.begin(), records_, records_.begin());
    records_.pop_front();
  }

  Records records_, spare_;
};

}  // namespace omig
