// SPDX-License-Identifier: Apache-2.0
// The deputies of threads that have just ended, and spare ones (thread_burst.h). A new thread takes one over, with its
// thread id, so that neither creating nor joining it waits for home. They end soon, and before the guest does anything
// that could show them. Any thread may use this class.
#pragma once

#include <atomic>
#include <condition_variable>
#include <list>
#include <memory>
#include <mutex>

#include "homed/host/net/deputy.h"
#include "homed/host/net/start_worker.h"

namespace omig::host {

struct IdleDeputy {
  std::shared_ptr<Deputy> link;
  HomeTid tid;
  u32 slot = 0;
  u64 lineage = 0;        // See GuestThread::lineage.
  bool is_spare = false;  // It has never had a thread.
};

// Waits until they have ended.
void end_deputies(std::span<const IdleDeputy> deputies);

class IdleDeputies {
 public:
  using Clock = std::chrono::steady_clock;
  static constexpr std::chrono::milliseconds kIdleFor{10};

  struct CountDown {
    void operator()(std::atomic<size_t>* count) const { --*count; }
  };
  using Counted = std::unique_ptr<std::atomic<size_t>, CountDown>;
  // While this lives, spare deputies are being made, and end_all() waits for them.
  struct Making {
    std::unique_lock<std::mutex> lock;
    Counted counted;
  };

  explicit IdleDeputies(StartWorker start) : start_(std::move(start)) {}

  // It is a spare one, or its thread is about to exit. Returns false if the caller must end it.
  bool keep(IdleDeputy deputy, Clock::time_point until = Clock::now() + kIdleFor);
  void keep_spares_until(u64 lineage, Clock::time_point until);
  // The tracer has collected that thread, so its id is free on this node.
  void note_collected(HomeTid tid);
  std::optional<IdleDeputy> take(u64 lineage);

  // Returns nothing while a call is under way that could show them.
  std::optional<Making> begin_making();
  // Such a call holds this from before it asks is_empty().
  Counted forbid_making();

  // Returns true if there is none, and none is ending.
  bool is_empty() const { return count_ == 0; }
  // Waits until all have ended.
  void end_all() { end_due_by(Clock::time_point::max()); }
  // No more are kept from now on. With `is_process_gone` the others are not told to end either.
  void close(bool is_process_gone);

 private:
  struct Entry {
    IdleDeputy deputy;
    Clock::time_point until;
    bool is_collected = false;
  };

  void end_due_by(Clock::time_point moment);
  void end_when_due();

  const StartWorker start_;
  std::atomic<size_t> count_ = 0, forbidding_calls_ = 0;
  std::mutex ending_mutex_;  // It is held while deputies end or are made, and is taken before mutex_.

  std::mutex mutex_;  // Protects the following fields.
  std::condition_variable collected_;
  std::list<Entry> entries_;  // The oldest comes first.
  // These end with their process. If their links were closed before that, they would report a lost visit.
  std::list<Entry> left_;
  bool has_worker_ = false;
  bool was_used_ = false;  // One was kept since the worker last looked.
  bool is_closed_ = false;
};

}  // namespace omig::host
