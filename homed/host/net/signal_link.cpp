// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/signal_link.h"

#include <poll.h>

#include "homed/host/net/channel.h"
#include "homed/host/net/deputy.h"
#include "lib/base/patience.h"

namespace omig::host {
namespace {

constexpr milliseconds kAnswerLimit{5'000};

bool has(u64 mask, int signal) { return (mask >> (signal - 1) & 1) != 0; }

}  // namespace

bool SignalLink::tell(wire::Type type, std::span<const u8> body) {
  return send_frame(link_, type, 0, body.data(), body.size());
}

void SignalLink::order(wire::Type type, std::span<const u8> body, const std::function<void(u64)>& numbered) {
  const std::lock_guard lock(mutex_);
  numbered(++seq_);
  send_frame(link_, type, seq_, body.data(), body.size());
}

void SignalLink::take_directed(const wire::TakeDirected& order) {
  const std::lock_guard lock(mutex_);
  if (left_ != kAll) tell(wire::Type::take_directed, bytes_of(order));
}

bool SignalLink::update_home(wire::Type type, std::span<const u8> body) {
  const std::lock_guard lock(mutex_);
  return left_ != kAll && !held_for_move_ && tell(type, body);
}

void SignalLink::read_pin(const wire::PageRun& run, PinRead done) {
  const std::lock_guard lock(mutex_);
  if (closed_ || run.bytes > wire::kMostPinBytes || !send_frame(link_, wire::kReadPin, ++seq_, &run, sizeof run))
    return done({});
  pin_reads_[seq_] = std::move(done);
}

// Orders must not wait for a sender that is blocked in the socket, so this waits for room first.
bool SignalLink::send_posts(u64 number, std::span<const u8> batch) {
  constexpr int kLookEveryMs = 100;  // The link may get another connection.
  for (pollfd room{}; room.revents == 0 && !closed_; poll(&room, 1, kLookEveryMs)) room = {link_.get(), POLLOUT, 0};
  return send_frame(link_, wire::kPosts, number, batch.data(), batch.size());
}

void SignalLink::on_answer(u64 seq, std::vector<u8> bytes) {
  const std::lock_guard lock(mutex_);
  if (auto read = pin_reads_.extract(seq)) read.mapped()(std::move(bytes));
  answered_seq_ = std::max(answered_seq_, seq);
  answered_.notify_all();
}

void SignalLink::on_closed() {
  const std::lock_guard lock(mutex_);
  closed_ = true;
  for (const auto& [seq, done] : std::exchange(pin_reads_, {})) done({});
  answered_.notify_all();
}

bool SignalLink::is_for_signalfd(int signal) const {
  const std::lock_guard lock(mutex_);
  return has(left_ == kAll ? signalfds() : left_, signal);
}

bool SignalLink::leaves_any_of(u64 mask) const {
  const std::lock_guard lock(mutex_);
  return (left_ & mask) != 0;
}

// The mutex is held. Returns the order's sequence number, or 0 if it could not be sent.
u64 SignalLink::send_exclusion(u64 mask) {
  left_ = mask;
  mask |= backlog_;
  return send_frame(link_, wire::Type::exclude, ++seq_, &mask, sizeof mask) ? seq_ : 0;
}

SignalLink::Answer SignalLink::exclude(std::unique_lock<std::mutex>& lock, u64 mask, IfStopped if_stopped) {
  if (held_for_move_ && mask != kAll) return Answer::given;  // The move says it when it ends.
  const u64 seq = send_exclusion(mask);
  bool gives_up = false;
  const auto decided = [&] {
    gives_up = if_stopped == IfStopped::give_up && is_stopped_();
    return answered_seq_ >= seq || closed_ || is_ending_() || gives_up;
  };
  Patience(kAnswerLimit).until([&](milliseconds slice) { return answered_.wait_for(lock, slice, decided); });
  return seq != 0 && answered_seq_ >= seq ? Answer::given : gives_up ? Answer::stopped : Answer::missing;
}

void SignalLink::announce_signalfds() {
  const std::lock_guard lock(mutex_);
  if (!held_for_move_) send_exclusion(signalfds_);
}

void SignalLink::add_signalfd(u64 mask) {
  std::unique_lock lock(mutex_);
  signalfds_ |= mask;
  exclude(lock, signalfds_);
}

u64 SignalLink::narrow_to(u64 mask) {
  const std::lock_guard lock(mutex_);
  const u64 before = left_;
  if (before == kAll || before == mask) return 0;
  send_exclusion(mask);
  return mask & ~before;
}

void SignalLink::set_backlog(u64 mask) {
  const std::lock_guard lock(mutex_);
  backlog_ = mask;
  has_had_backlog_ = true;
  if (left_ != kAll) send_exclusion(left_);
}

// The network may be gone for a while, and an exec has no way to fail for that.
bool SignalLink::hold_for_exec() {
  std::unique_lock lock(mutex_);
  while (exclude(lock, kAll) != Answer::given) {
    if (closed_ || is_ending_()) return false;
    answered_.wait_for(lock, milliseconds(1));  // A link that has just ended is about to be reported as closed.
  }
  return true;
}

SignalLink::Answer SignalLink::hold_for_move() {
  std::unique_lock lock(mutex_);
  held_for_move_ = true;
  return exclude(lock, kAll, IfStopped::give_up);
}

void SignalLink::release_after_exec() {
  std::unique_lock lock(mutex_);
  exclude(lock, signalfds_);
}

void SignalLink::release_after_move() {
  std::unique_lock lock(mutex_);
  held_for_move_ = false;
  exclude(lock, signalfds_, IfStopped::give_up);
}

}  // namespace omig::host
