// SPDX-License-Identifier: Apache-2.0
// The calls of one process that have returned before home has executed them. They travel in order on the signal link,
// and whatever a thread sends later waits for them at home, behind a fence. Any thread may use this class.
#pragma once

#include <atomic>
#include <bit>
#include <chrono>
#include <condition_variable>
#include <deque>
#include <functional>
#include <map>
#include <set>

#include "lib/syscalls/marshal.h"
#include "lib/wire/posts.h"

namespace omig::host {

// Where the failure of a posted call goes. A `close` or `fsync` that tells the program of it clears it.
struct LateError {
  std::string file;  // If this is not empty, an error that is not cleared goes to the program's stderr.
  std::atomic<int> error = 0;
  std::atomic<bool> has_failed_write = false;  // A later write has returned it, or it is not of a write.

  static std::shared_ptr<LateError> of(std::string file) {
    auto made = std::make_shared<LateError>();
    made->file = std::move(file);
    return made;
  }
};

class Outbox {
 public:
  struct Transport {
    std::function<bool(u64 number, std::span<const u8> batch)> send;  // It may block.
    std::function<void(std::function<void()>)> start_worker;
  };

  // These say for how long a call may wait for others to travel with it. Each batch wakes threads on both nodes, so
  // what nobody follows closely waits longer.
  static constexpr std::chrono::milliseconds kSoon{8}, kLater{50};

  // Batches are numbered from above `first_seq`.
  Outbox(u64 first_seq, Transport transport) : transport_(std::move(transport)), done_(first_seq | wire::kBatchSeq) {}

  // Returns the number of its batch.
  u64 post(wire::PostedCall call, std::span<const u8> bytes = {}, const std::shared_ptr<LateError>& late = {},
           std::chrono::milliseconds within = kSoon);
  // Has `prepare` called once, without a lock, at the latest before the next batch that is sent for its age. It takes
  // the place of an earlier one of that owner.
  void call_when_due(const void* owner, std::function<void()> prepare, std::chrono::milliseconds within = kSoon);
  // Sends everything now, or has a worker do that. Returns the number for a fence, or 0 if home has done it all.
  u64 flush(bool may_block);
  // The guest's later writes tell home which signals would kill it.
  void note_fatal_signals(wire::FatalSignals fatal) { fatal_signals_ = std::bit_cast<u64>(fatal); }
  // A flush covers all calls that this has counted before it.
  u64 posted_calls() const { return posted_calls_; }
  bool has_posted_writes() const;
  bool is_done(u64 number) const { return number <= done_ || is_closed_; }
  void await(u64 number);
  // Returns a batch to wait for if too much is on its way, or 0.
  u64 backlog() const;
  // So many bytes may be on their way from now on, if that is more than usual.
  void allow_backlog(u64 bytes);
  // Waits for all calls whose failure matters, and posts a warning for each error that is not cleared.
  void report_errors(HomeTid pid);

  void on_reply(u64 number, std::span<const u8> failures);
  void close();

 private:
  using Lock = std::unique_lock<std::mutex>;
  using Clock = std::chrono::steady_clock;
  static constexpr size_t kUsualBacklog = 96;  // A move waits for all of these batches.
  struct Batch {
    Clock::time_point due = Clock::time_point::max();
    syscalls::Bytes bytes;
    size_t last_call_at = 0;
    struct Call {
      u32 nr = 0;
      std::shared_ptr<LateError> late;
    };
    std::vector<Call> calls;
  };

  void append(wire::PostedCall call, std::span<const u8> bytes, const std::shared_ptr<LateError>& late);
  void send_up_to(Lock& lock, u64 number);
  Clock::time_point next_due() const;
  void wake_worker();
  void send_when_due();

  const Transport transport_;
  std::atomic<u64> done_, posted_calls_ = 0;  // These three change with the mutex held.
  std::atomic<bool> is_closed_ = false;
  std::atomic<u64> fatal_signals_ = 0;

  mutable std::mutex mutex_;  // Protects the following fields.
  std::condition_variable progress_, due_;
  std::deque<Batch> batches_;  // These are the ones behind done_.
  u64 sent_ = done_, sealed_ = done_, last_ = done_, last_write_ = 0;
  size_t most_batches_ = kUsualBacklog;
  bool is_sending_ = false, has_worker_ = false;
  std::map<const void*, std::function<void()>> prepare_;
  Clock::time_point prepare_due_, worker_wakes_at_;
  std::set<std::shared_ptr<LateError>> failed_;
};

}  // namespace omig::host
