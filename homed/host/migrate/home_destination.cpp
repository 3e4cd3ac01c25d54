// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/home_destination.h"

#include "homed/host/coherence/borrowing.h"
#include "homed/host/fault.h"
#include "homed/host/migrate/homecoming.h"
#include "homed/host/process/home_pages.h"
#include "lib/image/disk_checkpoint.h"

namespace omig::host {
namespace {

// Two machines' clocks do not run equally fast, and none must go back. So home's coarse clock, which lags most, must
// have passed the time of the freeze.
void await_home_clock(Deputy& deputy, i64 frozen_ns) {
  using std::chrono::nanoseconds;
  const auto give_up_at = SteadyClock::now() + std::chrono::seconds(30);
  timespec home{};
  while (SteadyClock::now() < give_up_at &&
         deputy.call(SYS_clock_gettime, {CLOCK_MONOTONIC_COARSE, Argument::out(writable_bytes_of(&home))}) == 0) {
    const nanoseconds early = nanoseconds(frozen_ns) - std::chrono::seconds(home.tv_sec) - nanoseconds(home.tv_nsec);
    if (early <= nanoseconds(0)) return;
    std::this_thread::sleep_for(std::clamp<nanoseconds>(early, milliseconds(1), std::chrono::seconds(1)));
  }
}

// Home has all that the frozen guest has now. Where the kernel cannot track writes, the next image is whole.
void track_writes_from_here(Guest& guest) {
  HomeMemory& home = guest.home_memory;
  home.copy = {};
  home.writes.start(guest.lead(), notable(home.vmas));
  if (Ranges there; home.writes.mark(guest.lead(), &there)) home.copy = {home.writes.areas, std::move(there)};
}

}  // namespace

HomeDestination::HomeDestination(GuestSource& source, std::string reason, const DeputyEntrance& entrance)
    : source_(source), reason_(std::move(reason)), entrance_(entrance) {}

// After a failure home may have pages that nobody needs now, and the marks that they rely on go with the pre-copy.
HomeDestination::~HomeDestination() {
  if (!ahead_) return;
  HomeMemory& home = source_.guest().home_memory;
  home.copy = {};
  if (home.pages == HomeMemory::Pages::arriving) home.pages = HomeMemory::Pages::kept;
}

Expected<> HomeDestination::prepare(MoveSource& /*source*/, PageStatistics* sent) {
  if (!HomePreCopy::suits(source_.guest())) return {};
  return ahead_.emplace(source_, entrance_, reason_.empty(), sent).send_while_running();
}

Expected<> HomeDestination::transfer(MoveSource& /*source*/, const Snapshot& snapshot, PageStatistics* sent) {
  Guest& guest = source_.guest();
  Deputy& deputy = source_.threads().front()->deputy;
  if (ahead_) {
    if (Expected<> finished = ahead_->finish(); !finished) return finished;
  } else if (reason_.empty() || is_for_protection(reason_)) {
    Expected<> room = check_room_at_home(guest, deputy);
    if (!room && !reason_.empty() && guest.protection.is_exact)
      end_recovery(guest, "would have to go home to stay protected, but is too large");
    if (!room) return room;
  }
  if (Expected<> ended = end_lending(guest); !ended) return ended;
  fault_point("home-captured");
  raise_peak_at_home(guest, deputy, rss_bytes(guest.lead()));
  homecoming_ = std::make_unique<Homecoming>(guest, source_.threads(), snapshot.image);
  homecoming_->make_room(false);
  Error error;
  bool ready = homecoming_->prepare(&error, sent);
  if (ready && guest.context.facts.monotonic_offset_ns != 0)
    await_home_clock(deputy, snapshot.image.header.monotonic_ns);
  ready = ready && homecoming_->settle(reason_, &error);
  fault_point("home-prepared");
  if (ready) return {};
  homecoming_.reset();
  return failure(error);
}

Expected<> HomeDestination::commit(MoveSource& /*source*/) {
  source_.guest().set_leaving(true);
  homecoming_->go(reason_);
  homecoming_.reset();
  return {};
}

Expected<> send_image_home(GuestSource& source, const Snapshot& snapshot, PageStatistics* sent) {
  Guest& guest = source.guest();
  Recovery* const recovery = recovery_of(guest);
  if (recovery != nullptr && !guest.deputy.can(wire::kAbleToStage)) return failure("home has no room for one");
  if (recovery == nullptr && !snapshot.image.pending.empty()) return failure("signals wait for it");
  if (!guest.files.segments().empty() || (recovery == nullptr && !guest.remote.is_empty()))
    return failure("it shares memory");
  if (snapshot.image.extras.has_timers()) return failure("it has timers of CPU time or for single threads");
  guest.held_files.note_image();
  guest.home_memory.pages = HomeMemory::Pages::none;  // The image takes their place.
  Homecoming homecoming(guest, source.threads(), snapshot.image);
  if (const long room = homecoming.make_room(true); room != 0) {
    const std::string why = fmt::format("fits neither into home's memory nor into {} ({})", kCheckpointDirectory,
                                        std::strerror(static_cast<int>(-room)));
    if (recovery != nullptr && room != -EPIPE) end_recovery(guest, why);
    return failure("it " + why);
  }
  Error error;
  if (!homecoming.prepare(&error, sent)) return failure(error);
  fault_point("image-prepared");
  if (!homecoming.declare(&error)) return failure(error);
  fault_point("image-declared");
  if (recovery != nullptr) recovery->note_checkpoint(snapshot.image.threads);
  homecoming.keep_layout();
  guest.protection.is_on_disk = homecoming.is_on_disk();
  track_writes_from_here(guest);
  return {};
}

// Giving back takes 200 ms a GiB, and the program need not wait for that; only the next call on this link does.
void discard_home_memory(Guest& guest) {
  HomeMemory& home = guest.home_memory;
  const Ranges kept = home.pages == HomeMemory::Pages::kept ? worth_keeping(guest) : Ranges();
  // A child that another thread forks meanwhile has some of the pages.
  home.dirty = !kept.empty() || guest.thread_count() > 1;
  DeputyLink& deputy = guest.thread(guest.home_pid)->deputy;
  advise_at_home(deputy, private_memory_at_home(guest) - kept, MADV_DONTNEED);
  keep_at_home(guest, deputy, kept);
}

void keep_home_memory(Guest& guest, bool complete) {
  guest.home_memory.dirty = true;
  guest.home_memory.pages = HomeMemory::Pages::none;
  track_writes_from_here(guest);
  if (complete) declare_image(*guest.thread(guest.home_pid), guest.header.actions[wire::kAbortSignal - 1]);
}

}  // namespace omig::host
