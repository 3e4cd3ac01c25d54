// SPDX-License-Identifier: Apache-2.0
// The deputies of threads that have just ended. A new thread takes one over, with its thread id, so that neither
// creating nor joining it waits for home. They end after 10 to 20 ms, and before the guest does anything that could
// show them. Any thread may use this class.
#pragma once

#include <atomic>
#include <condition_variable>
#include <list>
#include <mutex>

#include "homed/host/net/deputy.h"
#include "homed/host/net/start_worker.h"

namespace omig::host {

struct IdleDeputy {
  std::shared_ptr<Deputy> link;
  HomeTid tid;
  u32 slot = 0;
  u64 lineage = 0;  // See GuestThread::lineage.
};

class IdleDeputies {
 public:
  explicit IdleDeputies(StartWorker start) : start_(std::move(start)) {}

  // Its thread is about to exit. Returns false if the deputy must end with it.
  bool keep(IdleDeputy deputy);
  // The tracer has collected that thread, so its id is free on this node.
  void note_collected(HomeTid tid);
  std::optional<IdleDeputy> take(u64 lineage);

  // Returns true if there is none, and none is ending.
  bool is_empty() const { return count_ == 0; }
  // Waits until all have ended.
  void end_all() { end_kept_before(Clock::time_point::max()); }
  // No more are kept from now on. With `is_process_gone` the others are not told to end either.
  void close(bool is_process_gone);

 private:
  using Clock = std::chrono::steady_clock;
  struct Entry {
    IdleDeputy deputy;
    Clock::time_point since;
    bool is_collected = false;
  };

  void end_kept_before(Clock::time_point moment);
  void end_when_due();

  const StartWorker start_;
  std::atomic<size_t> count_ = 0;
  std::mutex ending_mutex_;  // It is held while deputies end, and is taken before mutex_.

  std::mutex mutex_;  // Protects the following fields.
  std::condition_variable collected_;
  std::list<Entry> entries_;  // The oldest comes first.
  bool has_worker_ = false;
  bool was_used_ = false;  // One was kept since the worker last looked.
  bool is_closed_ = false;
};

}  // namespace omig::host
