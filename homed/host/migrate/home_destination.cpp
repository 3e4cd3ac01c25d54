// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/home_destination.h"

#include "homed/host/fault.h"
#include "homed/host/migrate/homecoming.h"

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

HomeDestination::HomeDestination(GuestSource& source, std::string reason)
    : source_(source), reason_(std::move(reason)) {}

HomeDestination::~HomeDestination() = default;

Expected<> HomeDestination::transfer(MoveSource& /*source*/, const Snapshot& snapshot, PageStatistics* sent) {
  Guest& guest = source_.guest();
  Deputy& deputy = source_.threads().front()->deputy;
  if (reason_.empty())
    if (Expected<> room = check_room_at_home(guest, deputy); !room) return room;
  fault_point("home-captured");
  raise_peak_at_home(guest, deputy, rss_bytes(guest.lead()));
  homecoming_ = std::make_unique<Homecoming>(guest, source_.threads(), snapshot.image);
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
  if (!snapshot.image.pending.empty()) return failure("signals wait for it");
  if (!guest.files.segments().empty()) return failure("it shares memory");
  if (snapshot.image.extras.has_timers()) return failure("it has timers of CPU time or for single threads");
  guest.held_files.note_image();
  Homecoming homecoming(guest, source.threads(), snapshot.image);
  Error error;
  if (!homecoming.prepare(&error, sent)) return failure(error);
  fault_point("image-prepared");
  if (!homecoming.declare(&error)) return failure(error);
  homecoming.keep_layout();
  track_writes_from_here(guest);
  return {};
}

// Giving back takes 200 ms a GiB, and the program need not wait for that; only the next call on this link does.
void discard_home_memory(Guest& guest) {
  const u64 keep_from = page_down(guest.header.mm.arg_start);  // ps at home still shows the command line.
  Ranges discarded;
  for (const image::Vma& vma : guest.home_memory.vmas) {
    const bool is_memory = vma.kind == image::VmaKind::anonymous || vma.kind == image::VmaKind::file;
    if (is_memory && (vma.flags & (image::kSharedReadOnly | image::kSegment)) == 0)
      discarded += Range(vma.start, vma.start <= keep_from && keep_from < vma.end ? keep_from : vma.end);
  }
  std::vector<syscalls::Bytes> calls;
  for (const Range& range : discarded) {
    const std::array<Argument, 3> arguments{range.lower(), range.upper() - range.lower(), MADV_DONTNEED};
    calls.push_back(encode_call(SYS_madvise, arguments, 0, wire::kCallUnanswered));
  }
  guest.home_memory.dirty = guest.thread_count() > 1;  // A child that another thread forks meanwhile has some of it.
  guest.thread(guest.home_pid)->deputy.send_calls(calls);
}

void keep_home_memory(Guest& guest, bool complete) {
  guest.home_memory.dirty = true;
  track_writes_from_here(guest);
  if (complete) declare_image(*guest.thread(guest.home_pid), guest.header.actions[wire::kAbortSignal - 1]);
}

}  // namespace omig::host
