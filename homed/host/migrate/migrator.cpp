// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/migrator.h"

#include <fmt/format.h>

#include "homed/host/coherence/copy_checks.h"
#include "homed/host/coherence/robust_words.h"
#include "homed/host/migrate/home_destination.h"
#include "homed/host/net/connection_pool.h"
#include "homed/host/process/home_room.h"
#include "homed/host/process/process_table.h"
#include "homed/host/process/recovery.h"
#include "homed/host/signal/signal_relay.h"
#include "lib/cluster/job.h"

namespace omig::host {
namespace {

// Returns why a protected guest must go home after this failure of a checkpoint, unless another attempt may succeed.
std::optional<std::string> why_without_checkpoint(const Guest& guest, const Error& error) {
  if (!guest.protection.is_exact || (error.code != ErrorCode::failed && error.code != ErrorCode::home_is_silent) ||
      guest.signals->job_control().is_stopped_at_home())
    return std::nullopt;
  return "it can have no checkpoint: " + error.message;
}

void log_return(const Guest& guest, const std::string& reason) {
  fmt::print(stderr, "omig-host: {} goes home: {}\n", guest.home_pid.value, reason);
}

}  // namespace

Expected<MoveFigures> Migrator::go_home(Guest& guest, u64 may_grow_bytes, const std::string& reason) {
  const std::lock_guard lock(guest.moving);
  GuestSource source(guest, engine_, freezes_, may_grow_bytes);
  source.note_goes_home();
  HomeDestination home(source, reason, entrance_);
  return run_move(source, home);
}

// Held calls do not travel to another node.
Expected<MoveFigures> Migrator::go_on(Guest& guest, const MoveTarget& to, u64 may_grow_bytes) {
  Recovery* const recovery = recovery_of(guest);
  if (recovery == nullptr) return move_on(guest, to, may_grow_bytes);
  recovery->held().set_accepting(false);
  const Expected<> executed = has_held_calls(guest) ? renew_image(guest) : Expected<>();
  Expected<MoveFigures> moved = executed.and_then([&] { return move_on(guest, to, may_grow_bytes); });
  recovery->held().set_accepting(true);
  return moved;
}

Expected<MoveFigures> Migrator::move_on(Guest& guest, const MoveTarget& to, u64 may_grow_bytes) {
  MappingGate::Hold no_mappings = guest.files.gate().close();
  if (!no_mappings) return failure(ErrorCode::busy, "busy: it is mapping a file, try again");
  // The next host could not tell an old change from none.
  std::optional<std::string> obstacle = check_copies(guest);
  if (!obstacle) obstacle = why_copies_cannot_move(guest);
  if (obstacle) {
    // The answer waits for its return, or homed would send another guest in its place.
    no_mappings = {};
    log_return(guest, *obstacle);
    if (!go_home(guest, 0, *obstacle)) keep_recalling(guest.shared_from_this(), *obstacle);
    return failure(ErrorCode::busy, "busy: it is going home by itself, try again");
  }
  const std::lock_guard lock(guest.moving);
  if (guest.is_ending()) return guest_ended();
  const auto move_to = [&](const MoveTarget& target) {
    GuestSource source(guest, engine_, freezes_, may_grow_bytes);
    RemoteDestination node(target, {may_grow_bytes, remote_.rings, remote_.connections});
    return run_move(source, node);
  };
  // A connection that was kept saves a handshake, which costs more than the rest of a small move.
  remote_.connections->expire();
  Expected<MoveFigures> moved = move_to({to.at, to.node, std::nullopt});
  return moved || moved.error().code != ErrorCode::needs_ticket ? moved : move_to(to);
}

Expected<> Migrator::renew_image(Guest& guest) {
  const std::lock_guard lock(guest.moving);
  if (guest.is_ending() || guest.is_leaving()) return {};
  Expected<> fits = check_image_fits(guest);
  if (!fits && !guest.protection.is_exact) return fits;
  const auto started_at = SteadyClock::now();
  GuestSource source(guest, engine_, freezes_, 0);
  PageStatistics sent;
  Expected<> renewed = source.freeze().and_then([&](const Snapshot& snapshot) {
    if (!fits) end_recovery(guest);
    Expected<> result = fits ? send_image_home(source, snapshot, &sent) : fits;
    source.resume();
    return result;
  });
  guest.protection.image_bytes = sent.bytes;
  guest.protection.image_us = static_cast<u64>((SteadyClock::now() - started_at) / std::chrono::microseconds(1));
  return renewed;
}

// If the guest cannot be frozen now, a later check finds the change.
std::optional<std::string> Migrator::check_copies(Guest& guest) {
  std::optional<std::string> reason;
  if (!guest.shared_copies.has_data()) return reason;
  const std::lock_guard lock(guest.moving);
  if (guest.is_ending() || guest.is_leaving()) return reason;
  GuestSource source(guest, engine_, freezes_, 0);
  std::ignore = source.while_frozen([&] { reason = host::check_copies(*source.threads().front()); });
  return reason;
}

// A freeze writes all pages back. A move that is under way does so too, but may wait for this answer.
bool Migrator::give_back(Guest& guest, const lending::Recall& recall) {
  bool is_done = guest.borrowed.give_back(recall);
  if (is_done) return true;
  const std::unique_lock lock(guest.moving, std::try_to_lock);
  if (!lock || guest.is_ending() || guest.is_leaving()) return false;
  GuestSource source(guest, engine_, freezes_, 0);
  std::ignore = source.while_frozen([&] {
    if (holds_borrowed_robust_mutex(guest)) this->recall(guest.shared_from_this(), kBorrowedRobustMutex);
    is_done = guest.borrowed.give_back(recall);
  });
  return is_done;
}

void Migrator::recall_for_call(std::shared_ptr<Guest> guest, std::string reason, std::function<void()> freeze_begun) {
  if (!guest->freezing) log_return(*guest, reason);  // Each of its threads may meet the same call.
  context_.executor.on_worker([this, guest, reason, freeze_begun] {
    const bool is_first = !guest->freezing.exchange(true);
    if (freeze_begun) freeze_begun();
    if (is_first) go_home_for_call(*guest, reason);  // Otherwise somebody else is taking it home or on.
  });
}

void Migrator::go_home_for_call(Guest& guest, const std::string& reason) {
  Expected<MoveFigures> moved = go_home(guest, 0, reason);
  // An outage is no refusal. A guest that is to die at home would otherwise die here, without its core dump.
  while (!moved && moved.error().code == ErrorCode::home_is_silent && guest.freezing &&
         !guest.signals->link().is_closed())
    moved = go_home(guest, 0, reason);
  if (moved) return;
  fmt::print(stderr, "omig-host: {} could not go home: {}\n", guest.home_pid.value, moved.error().message);
  let_call_repeat(guest);
}

void Migrator::let_call_repeat(Guest& guest) {
  std::this_thread::sleep_for(milliseconds(10));  // It should not try its call again at once.
  const std::lock_guard lock(guest.moving);       // Another move may have begun, and what that has frozen is not ours.
  context_.tracer.run([&] { unfreeze_guest(guest); });
}

void Migrator::checkpoint_for_call(std::shared_ptr<Guest> guest, std::function<void()> freeze_begun) {
  if (guest->protection.recovery->is_too_dear())
    return recall_for_call(guest, "it is protected, and has side effects too often for a checkpoint before each",
                           freeze_begun);
  context_.executor.on_worker([this, guest, freeze_begun] {
    const bool is_first = !guest->freezing.exchange(true);
    freeze_begun();
    if (!is_first) return;
    const Expected<> renewed = renew_image(*guest);
    if (renewed)
      return guest->protection.recovery->count_wait(
          std::chrono::microseconds(guest->protection.image_us),
          cluster::job_from(guest->job()).locked || guest->protection.is_on_disk);
    const std::optional<std::string> reason = why_without_checkpoint(*guest, renewed.error());
    reason ? go_home_for_call(*guest, *reason) : let_call_repeat(*guest);
  });
}

void Migrator::recall(std::shared_ptr<Guest> guest, std::string reason) {
  log_return(*guest, reason);
  keep_recalling(guest, reason);
}

void Migrator::keep_recalling(const std::shared_ptr<Guest>& guest, const std::string& reason) {
  context_.executor.on_worker([this, guest, reason] {
    while (!guest->is_ending() && !guest->signals->link().is_closed() && !go_home(*guest, 0, reason))
      std::this_thread::sleep_for(milliseconds(50));
  });
}

void Protector::protect(const Guest& guest, bool has_image) {
  const std::chrono::seconds interval = protection_interval(guest);
  if (interval.count() == 0) return;
  std::call_once(started_, [&] {
    if (has_image) schedules_[guest.pid].due = SteadyClock::now() + interval;
    context_.executor.on_worker([this] { watch(); });
  });
}

// Exact protection begins only at a departure, and lasts for the whole visit.
void Protector::change_job(Guest& guest, const std::string& job) {
  const cluster::Job before = cluster::job_from(guest.job());
  cluster::Job wanted = cluster::job_from(job);
  if (wanted.protect_s != 0 && before.protect_s == 0 && guest.deputy.can(wire::kAbleToRecover))
    return migrator_.recall(guest.shared_from_this(), "it is to be protected from now on");
  if (wanted.protect_s == 0) wanted.protect_s = before.protect_s;
  wanted.protect_mb = before.protect_mb;
  guest.set_job(guest.protection.is_exact ? cluster::text_of(wanted) : job);
  protect(guest, false);
}

// A large guest holds its writes for longer, because its checkpoint costs more.
bool Protector::is_due(const Guest& guest, Schedule& schedule) {
  constexpr u64 kBytesPerSecondHeld = 16 << 20;
  const auto now = SteadyClock::now();
  const u64 effects = guest.protection.effects;
  const bool is_quiet = std::exchange(schedule.effects_seen, effects) == effects;
  Recovery* const recovery = recovery_of(guest);
  if (recovery == nullptr) return now >= schedule.due || (guest.protection.past_image && is_quiet);
  if (guest.freezing) return false;
  return guest.protection.past_image || schedule.due == SteadyClock::time_point() ||
         now >= recovery->checkpoint_at() + protection_interval(guest) ||
         (has_held_calls(guest) &&
          recovery->held().age() >= std::chrono::seconds(1 + rss_bytes(guest.lead()) / kBytesPerSecondHeld));
}

void Protector::watch() {
  constexpr milliseconds kQuietFor{250};
  while (!context_.processes.empty()) {
    std::this_thread::sleep_for(kQuietFor);
    std::map<pid_t, Schedule> earlier = std::exchange(schedules_, {});
    for (const auto& guest : context_.processes.guests()) review(*guest, schedules_[guest->pid] = earlier[guest->pid]);
  }
}

void Protector::review(Guest& guest, Schedule& schedule) {
  constexpr std::chrono::seconds kRetryAfter{10};
  constexpr int kShareOfTime = 20;  // A guest stands still for its images for at most one part in so many of its time.
  const std::chrono::seconds interval = protection_interval(guest);
  if (interval.count() == 0 || !is_due(guest, schedule) || SteadyClock::now() < schedule.affordable) return;
  const Expected<> renewed = migrator_.renew_image(guest);
  const auto now = SteadyClock::now();
  schedule.due = now + (renewed ? interval : std::min(interval, kRetryAfter));
  schedule.affordable =
      renewed ? now + kShareOfTime * std::chrono::microseconds(guest.protection.image_us) : schedule.due;
  const std::string failure = renewed ? "" : renewed.error().message;
  if (std::exchange(schedule.last_failure, failure) != failure && !renewed)
    fmt::print(stderr, "omig-host: {} has no new image at home: {}\n", guest.home_pid.value, failure);
  if (const auto reason = renewed ? std::nullopt : why_without_checkpoint(guest, renewed.error()))
    migrator_.recall(guest.shared_from_this(), *reason);
}

}  // namespace omig::host
