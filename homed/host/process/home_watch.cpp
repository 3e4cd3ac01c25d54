// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/home_watch.h"

#include <cstring>

#include "homed/host/process/guest.h"
#include "homed/host/process/home_room.h"
#include "lib/base/clocks.h"
#include "lib/os/cpu_clock.h"
#include "lib/wire/describe.h"

namespace omig::host {

void HomeWatch::note_call() {
  if (is_idle_ && is_idle_.exchange(false)) guest_.context.tracer.request_tick(kInterval);
}

void HomeWatch::note_arrival() {
  title_hash_ = std::hash<std::string>()(read_title());
  guest_.held_files.note_all_in_use();
}

// Returns the title behind its address, or nothing. A title overwrites the arguments, and the environment behind them
// if it is longer.
std::string HomeWatch::read_title() const {
  constexpr u64 kMostBytes = 16U << 10;
  const image::MmMap& mm = guest_.header.mm;
  const u64 end = mm.env_start == mm.arg_end ? mm.env_end : mm.arg_end;
  if (end <= mm.arg_start) return {};
  const u64 bytes = std::min(end - mm.arg_start, kMostBytes);
  std::string body(sizeof mm.arg_start + bytes, 0);
  std::memcpy(body.data(), &mm.arg_start, sizeof mm.arg_start);
  if (!read_memory(guest_.lead(), mm.arg_start, body.data() + sizeof mm.arg_start, bytes)) return {};
  return body;
}

void HomeWatch::send_title() {
  // A title may tell of earlier writes. The tracer must not wait for those, so the title waits for a later tick.
  const bool is_held = !held_title_.empty();
  if (is_held) is_idle_ = false;
  if (is_held && !guest_.cache.outbox.is_done(title_batch_)) return;
  const std::string body = is_held ? std::exchange(held_title_, {}) : read_title();
  if (body.empty()) return;
  const size_t hash = std::hash<std::string>()(body);
  const std::span<const u8> frame = Argument::text(body).input.first(body.size());
  if (hash == title_hash_) return;
  if (!is_held && (title_batch_ = guest_.cache.flush(false)) != 0) {
    held_title_ = body;
    is_idle_ = false;
    return;
  }
  if (guest_.signal_port->link().update_home(wire::Type::write_memory, frame)) title_hash_ = hash;
}

void HomeWatch::on_tick() {
  constexpr std::chrono::seconds kLongestInterval{8};
  constexpr int kShareOfTime = 100;  // A long list of mappings takes at most one part in so many of the time.
  if (guest_.is_ending() || !guest_.deputy.can(wire::kAbleToUpdate)) return;
  const Clock::time_point now = Clock::now();
  if (now >= due_ || (!is_idle_ && interval_ > kInterval)) {
    const i64 began_ns = clock_ns(CLOCK_THREAD_CPUTIME_ID);
    const bool had_call = !is_idle_.exchange(true);
    const u64 cpu_ns = process_cpu_ns(guest_.pid).value_or(0);
    const bool is_active = std::exchange(cpu_ns_, cpu_ns) != cpu_ns || had_call || guest_.freezing;
    // Home's memory must stay as it is while it is a checkpoint.
    if (is_active && !guest_.freezing && protection_interval(guest_).count() == 0) {
      send_title();
      guest_.jvm_counters.send_changes(guest_);
      if (guest_.held_files.may_have_unmapped()) guest_.held_files.release_in_background();
    }
    const std::chrono::nanoseconds took(clock_ns(CLOCK_THREAD_CPUTIME_ID) - began_ns);
    interval_ = is_active ? kInterval : std::min<Clock::duration>(2 * interval_, kLongestInterval);
    due_ = now + std::max(interval_, std::min<Clock::duration>(kShareOfTime * took, kLongestInterval));
    due_ -= due_.time_since_epoch() % kInterval;  // The guests of a visit share their ticks.
  }
  guest_.context.tracer.request_tick(due_ - now);
}

}  // namespace omig::host
