// SPDX-License-Identifier: Apache-2.0
// The successors of deputies whose threads have just ended, and spare ones (thread_burst.h). A new thread takes one
// over, so that neither creating nor joining it waits for home. Each has an id that no thread has had. They end soon,
// and before the guest does anything that could show them. Any thread may use this class.
#pragma once

#include <atomic>
#include <list>
#include <memory>
#include <mutex>

#include "homed/host/net/deputy_link.h"
#include "homed/host/net/start_worker.h"

namespace omig::host {

struct IdleDeputy {
  std::shared_ptr<DeputyLink> link;
  HomeTid tid;  // Until await_id(), a successor has its predecessor's.
  u32 slot = 0;
  u64 lineage = 0;  // See GuestThread::lineage.
  u64 id_seq = 0;   // The reply with this number tells a successor's id. It is 0 for a spare one.

  bool is_spare() const { return id_seq == 0; }
  bool has_answered() const;
  // Reads that reply. Returns false if home has refused the successor.
  bool await_id();
};

// Waits until they have ended.
void end_deputies(std::span<const IdleDeputy> deputies);

class IdleDeputies {
 public:
  using Clock = std::chrono::steady_clock;
  static constexpr std::chrono::milliseconds kIdleFor{10}, kLongestIdle{250};

  struct CountDown {
    void operator()(std::atomic<size_t>* count) const { --*count; }
  };
  using Counted = std::unique_ptr<std::atomic<size_t>, CountDown>;
  // While this lives, idle deputies are being made, and end_all() waits for them.
  struct Making {
    std::unique_lock<std::mutex> lock;
    Counted counted;
  };

  explicit IdleDeputies(StartWorker start) : start_(std::move(start)) {}

  // It is a spare one, or its thread is about to exit. Returns false if the caller must end it.
  bool keep(IdleDeputy deputy, std::optional<Clock::time_point> until = {});
  void keep_spares_until(u64 lineage, Clock::time_point until);
  // The tracer has collected that thread, so nothing uses its link any more.
  void note_collected(HomeTid tid);
  // Returns one that has not answered only if at least so many fit. Otherwise the caller had better make another.
  std::optional<IdleDeputy> take(u64 lineage, size_t enough);
  bool has(u64 lineage);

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

  std::mutex mutex_;          // Protects the following fields.
  std::list<Entry> entries_;  // The oldest comes first.
  // These end with their process. If their links were closed before that, they would report a lost visit.
  std::list<Entry> left_;
  // It grows when a deputy has ended just too soon, and shrinks again when a call has had to wait for one to end.
  std::chrono::milliseconds idle_for_ = kIdleFor;
  u64 expired_lineage_ = 0;
  Clock::time_point expired_at_;
  bool has_worker_ = false;
  bool was_used_ = false;  // One was kept since the worker last looked.
  bool is_closed_ = false;
};

}  // namespace omig::host
