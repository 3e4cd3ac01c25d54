// SPDX-License-Identifier: Apache-2.0
// The link to the thread at home that collects a process' signals (the "ear" of the wire protocol), and which signals
// that thread has been told to leave pending there. Any thread may use this class.
#pragma once

#include <atomic>
#include <condition_variable>
#include <functional>
#include <map>
#include <mutex>

#include "lib/link/sealed.h"
#include "lib/wire/pages.h"

namespace omig::host {

class SignalLink {
 public:
  static constexpr u64 kAll = ~0ULL;
  using PinRead = std::function<void(std::vector<u8> bytes)>;

  enum class Answer : u8 { given, missing, stopped };

  // `signalfds` are the signals that a signalfd at home reads. `is_ending` ends waits for the deputy's answer, and
  // `is_stopped` those of a move. Both are called with the mutex held.
  SignalLink(SealedLink link, u64 signalfds, std::function<bool()> is_ending, std::function<bool()> is_stopped)
      : link_(std::move(link)),
        is_ending_(std::move(is_ending)),
        is_stopped_(std::move(is_stopped)),
        signalfds_(signalfds),
        left_(signalfds) {}

  SealedLink& connection() { return link_; }
  bool tell(wire::Type type, std::span<const u8> body = {});
  // Sends an order that will be answered. `numbered` gets its sequence number first.
  void order(wire::Type type, std::span<const u8> body, const std::function<void(u64)>& numbered);
  // Nothing is fetched while signals are held at home.
  void take_directed(const wire::TakeDirected& order);
  // Sends a frame of wire::kAbleToUpdate. Returns false during a move or an exec, which it could overtake.
  bool update_home(wire::Type type, std::span<const u8> body);
  // `done` is called once, on any thread. It gets no bytes if the deputy cannot read them or is gone.
  void read_pin(const wire::PageRun& run, PinRead done);
  bool send_posts(u64 number, std::span<const u8> batch);
  void on_answer(u64 seq, std::vector<u8> bytes);
  void on_closed();
  bool is_closed() const { return closed_; }

  u64 signalfds() const { return signalfds_; }
  // Returns true if this signal stays at home for a signalfd.
  bool is_for_signalfd(int signal) const;
  bool leaves_any_of(u64 mask) const;
  // Tells a new deputy what its signalfds read.
  void announce_signalfds();
  void add_signalfd(u64 mask);
  // Leaves only these of the signalfds' signals at home. Returns those that were not left there before.
  u64 narrow_to(u64 mask);
  // These stay at home as well, because the guest has no room for them.
  void set_backlog(u64 mask);
  // Returns true if a child of its deputy may have inherited an order to leave signals at home.
  bool may_leave_any() const { return signalfds_ != 0 || has_had_backlog_; }

  // From now on all signals stay pending at home. These wait for the deputy's answer. Only an exec waits out a stop.
  bool hold_for_exec();
  Answer hold_for_move();
  void release_after_exec();
  void release_after_move();

 private:
  enum class IfStopped : u8 { wait, give_up };  // A deputy that is stopped answers nothing.

  u64 send_exclusion(u64 mask);
  Answer exclude(std::unique_lock<std::mutex>& lock, u64 mask, IfStopped if_stopped = IfStopped::wait);

  SealedLink link_;
  const std::function<bool()> is_ending_, is_stopped_;
  std::atomic<bool> closed_ = false, has_had_backlog_ = false;

  mutable std::mutex mutex_;  // Protects the following fields, and keeps orders in the sequence of their numbers.
  std::condition_variable answered_;
  u64 seq_ = 0, answered_seq_ = 0;
  std::atomic<u64> signalfds_;  // It may be read without the lock.
  u64 left_;                    // The deputy was last told to leave these, and the next.
  u64 backlog_ = 0;
  bool held_for_move_ = false;
  std::map<u64, PinRead> pin_reads_;
};

}  // namespace omig::host
