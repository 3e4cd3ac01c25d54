// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/outbox.h"

#include <fmt/format.h>
#include <sys/syscall.h>

#include "homed/host/net/counters.h"
#include "homed/host/net/deputy.h"
#include "lib/base/printable.h"

namespace omig::host {

// Neighbouring writes are joined, because each call costs home far more than its bytes do.
void Outbox::append(wire::PostedCall call, std::span<const u8> bytes, const std::shared_ptr<LateError>& late) {
  if (sealed_ == last_ || batches_.back().bytes.size() + sizeof call + bytes.size() > wire::kMostBatchBytes) {
    constexpr u64 kFullTogether = 4;  // They share the wake-ups on both nodes.
    if (last_ - sealed_ >= kFullTogether) sealed_ = last_;
    const Clock::time_point due = sealed_ < last_++ ? batches_.back().due : Clock::time_point::max();
    batches_.emplace_back(Batch{due}).bytes.reserve(wire::kMostBatchBytes);
  }
  Batch& batch = batches_.back();
  wire::PostedCall before;
  if (!batch.calls.empty()) std::memcpy(&before, &batch.bytes[batch.last_call_at], sizeof before);
  const bool joins = call.nr == SYS_write && before.nr == SYS_write && call.args[0] == before.args[0] &&
                     std::ranges::equal(std::span(call.args).subspan(2), std::span(before.args).subspan(2));
  if (joins) {
    call.args[1] = before.args[1];
  } else {
    batch.last_call_at = batch.bytes.size();
    batch.calls.push_back({call.nr, late});
  }
  call.bytes = bytes.size() + (joins ? before.bytes : 0);
  batch.bytes.resize(batch.last_call_at + sizeof call + call.bytes);
  std::memcpy(&batch.bytes[batch.last_call_at], &call, sizeof call);
  std::copy_n(bytes.data(), bytes.size(), batch.bytes.data() + batch.bytes.size() - bytes.size());
}

u64 Outbox::post(wire::PostedCall call, std::span<const u8> bytes, const std::shared_ptr<LateError>& late,
                 std::chrono::milliseconds within) {
  constexpr size_t kMostInOne = wire::kMostBatchBytes - sizeof call;
  const std::lock_guard lock(mutex_);
  if (is_closed_) return 0;
  if (call.nr == SYS_write) call.args[2] = fatal_signals_;
  if (bytes.size() > kMostInOne) call.args[5] = bytes.size();
  for (; bytes.size() > kMostInOne; bytes = bytes.subspan(kMostInOne), call.args[4] += kMostInOne)
    append(call, bytes.first(kMostInOne), late);
  append(call, bytes, late);
  ++posted_calls_;
  batches_.back().due = std::min(batches_.back().due, Clock::now() + within);
  if (late && !late->file.empty()) last_write_ = last_;
  wake_worker();
  return last_;
}

void Outbox::call_when_due(const void* owner, std::function<void()> prepare, std::chrono::milliseconds within) {
  const std::lock_guard lock(mutex_);
  prepare_due_ = std::min(prepare_.empty() ? Clock::time_point::max() : prepare_due_, Clock::now() + within);
  prepare_[owner] = std::move(prepare);
  wake_worker();
}

// Sealed batches do not count, because they are sent at once.
Outbox::Clock::time_point Outbox::next_due() const {
  return std::min(prepare_.empty() ? Clock::time_point::max() : prepare_due_,
                  sealed_ < last_ ? batches_.back().due : Clock::time_point::max());
}

void Outbox::wake_worker() {
  if (!std::exchange(has_worker_, true))
    transport_.start_worker([this] { send_when_due(); });
  else if (sent_ < sealed_ || next_due() < worker_wakes_at_)
    due_.notify_one();
}

void Outbox::send_up_to(Lock& lock, u64 number) {
  sealed_ = std::max(sealed_, number);
  for (;;) {
    progress_.wait(lock, [&] { return !is_sending_ || sent_ >= number; });
    if (sent_ >= number || is_closed_) return;
    const u64 next = sent_ + 1;
    const syscalls::Bytes bytes = std::exchange(batches_[sent_ - done_].bytes, {});
    is_sending_ = true;
    lock.unlock();
    const bool is_sent = transport_.send(next, bytes);
    lock.lock();
    is_sending_ = false;
    sent_ = next;
    if (!is_sent) is_closed_ = true;
    progress_.notify_all();
  }
}

void Outbox::send_when_due() {
  Lock lock(mutex_);
  while (!is_closed_ && (!prepare_.empty() || sent_ < last_)) {
    if (worker_wakes_at_ = next_due(); Clock::now() < worker_wakes_at_) {
      sent_ < sealed_ ? send_up_to(lock, sealed_) : void(due_.wait_until(lock, worker_wakes_at_));
      continue;
    }
    for (const auto& [owner, prepare] : std::exchange(prepare_, {})) {
      lock.unlock();
      prepare();
      lock.lock();
    }
    send_up_to(lock, last_);
  }
  has_worker_ = false;
}

u64 Outbox::flush(bool may_block) {
  Lock lock(mutex_);
  const u64 number = sealed_ = last_;
  if (sent_ < number) may_block ? send_up_to(lock, number) : wake_worker();
  return number > done_ ? number : 0;
}

void Outbox::await(u64 number) {
  if (is_done(number)) return;
  note_wait(WaitReason::posted_calls);
  Lock lock(mutex_);
  send_up_to(lock, number);
  progress_.wait(lock, [&] { return is_done(number); });
}

bool Outbox::has_posted_writes() const {
  const std::lock_guard lock(mutex_);
  return last_write_ != 0;
}

u64 Outbox::backlog() const {
  const std::lock_guard lock(mutex_);
  return batches_.size() > most_batches_ ? last_ - most_batches_ * 3 / 4 : 0;
}

void Outbox::allow_backlog(u64 bytes) {
  const std::lock_guard lock(mutex_);
  most_batches_ = std::max(kUsualBacklog, bytes / wire::kMostBatchBytes);
}

void Outbox::report_errors(HomeTid pid) {
  Lock lock(mutex_);
  const u64 last_write = last_write_;
  lock.unlock();
  await(last_write);
  lock.lock();
  const std::set<std::shared_ptr<LateError>> failed = std::exchange(failed_, {});
  lock.unlock();
  for (const std::shared_ptr<LateError>& late : failed) {
    if (late->error == 0) continue;
    const std::string line =
        fmt::format("omig: a write of process {} to {} has failed after it had returned: {}; that file is incomplete\n",
                    pid.value, printable(late->file.substr(0, 512)), std::strerror(late->error));
    fmt::print(stderr, "{}", line);
    post({wire::kPostWarning}, Argument::text(line).input.first(line.size()));
  }
}

void Outbox::on_reply(u64 number, std::span<const u8> failures) {
  constexpr u32 kHighestErrno = 4'095;
  const std::lock_guard lock(mutex_);
  if (number != done_ + 1 || number > sent_ + (is_sending_ ? 1 : 0)) return;
  const std::vector<Batch::Call>& calls = batches_.front().calls;
  for (wire::PostFailure failure; failures.size() >= sizeof failure; failures = failures.subspan(sizeof failure)) {
    std::memcpy(&failure, failures.data(), sizeof failure);
    if (failure.index >= calls.size() || !calls[failure.index].late) continue;
    const auto& [nr, late] = calls[failure.index];
    // A refused change of an attribute must neither fail a good write, nor hide a bad one.
    const bool is_write = nr == SYS_write || nr == SYS_pwrite64 || nr == wire::kPostToPipe;
    if (!is_write && late->error != 0) continue;
    late->has_failed_write = !is_write;
    late->error = static_cast<int>(std::min(failure.error, kHighestErrno));
    if (!late->file.empty()) failed_.insert(late);
  }
  batches_.pop_front();
  done_ = number;
  progress_.notify_all();
}

void Outbox::close() {
  const std::lock_guard lock(mutex_);
  is_closed_ = true;
  progress_.notify_all();
  due_.notify_one();
}

}  // namespace omig::host
