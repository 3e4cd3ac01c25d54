// SPDX-License-Identifier: Apache-2.0
#include "homed/host/coherence/borrowing.h"

#include <fmt/format.h>
#include <sys/mman.h>

#include <thread>

#include "homed/host/ptrace/proc.h"
#include "homed/host/shared/home_access.h"

namespace omig::host {
namespace {

// Repeats `attempt` with growing pauses until it succeeds, or the wait is given up.
bool retry(const std::function<bool()>& attempt, const std::function<bool()>& is_given_up) {
  constexpr std::chrono::microseconds kLongestPause{20'000};
  for (std::chrono::microseconds pause{500}; !attempt(); pause = std::min(pause * 3 / 2, kLongestPause)) {
    if (is_given_up()) return false;
    std::this_thread::sleep_for(pause);
  }
  return true;
}

bool has_signal_to_take(const Guest& guest) {
  return std::ranges::any_of(guest.threads(), [](const auto& thread) {
    const std::optional<SignalMasks> masks = thread->masks();
    return masks && masks->unblocked_pending() != 0;
  });
}

// Home may need this guest frozen to get a page for the one that this guest waits for. A guest that is stopped keeps
// its pages for any length of time, so signals end a long wait too.
bool retry_unless_interrupted(const Guest& guest, const std::function<bool()>& attempt) {
  const auto long_at = SteadyClock::now() + std::chrono::milliseconds(50);
  return retry(attempt, [&] {
    return guest.freezing || guest.is_ending() || (SteadyClock::now() > long_at && has_signal_to_take(guest));
  });
}

// An instruction that is not understood is taken for a load first, and faults again if it is none. But the page may
// also be there because another thread has just got it, and the deputy could not write it back to a read-only view.
bool is_store(const GuestThread& thread, const std::optional<Instruction>& instruction, const user_regs_struct& regs,
              u64 address) {
  if (instruction) return instruction->stores_to(address, regs);
  return thread.guest->borrowed.has_copy_of(address) &&
         accessible_bytes(read_maps(thread.tid), address, 1, PROT_WRITE) != 0;
}

}  // namespace

const char* borrow_for_fault(GuestThread& thread, const std::optional<Instruction>& instruction,
                             const user_regs_struct& regs, u64 address, bool* was_contended) {
  using Outcome = BorrowedPages::Outcome;
  Guest& guest = *thread.guest;
  const bool writes = is_store(thread, instruction, regs, address);
  const bool streams = guest.borrowed.continues_stream(address);
  Outcome outcome = Outcome::later;
  // To the caches a page is like an access: its contents are news. Other threads see them before this fault is over.
  const auto on_arrival = [&] { guest.cache.news().note(); };
  guest.cache.drain();
  retry_unless_interrupted(guest, [&] {
    outcome = guest.borrowed.borrow(thread.deputy, address, writes, on_arrival);
    *was_contended |= outcome == Outcome::later && !streams;
    return outcome != Outcome::later;
  });
  return outcome == Outcome::failed ? "it cannot borrow a page of its shared memory" : nullptr;
}

void note_remote_use(Deputy& home, RemoteUse use) {
  store_at_home(home, kAnchorAddress + offsetof(Anchor, remote_use), bytes_of(use));
}

bool await_pages_at_home(Guest& guest, u64 address, u64 bytes) {
  return retry_unless_interrupted(guest, [&] { return guest.borrowed.keep_at_home(address, bytes); });
}

void write_back_pages(Guest& guest, Deputy& home) {
  if (!guest.borrowed.is_dirty()) return;
  guest.cache.drain();
  if (!guest.borrowed.write_back(home)) {
    if (!guest.is_ending()) fmt::print(stderr, "omig-host: the pages of {} did not get home\n", guest.home_pid.value);
    guest.on_deputy_lost();
  }
}

// The scheduler ignores the calls of a borrower, so nothing else would end such a visit.
std::optional<std::string> write_back_for_call(Guest& guest, Deputy& home) {
  const auto began = SteadyClock::now();
  write_back_pages(guest, home);
  const std::vector<lending::Extent> views = guest.borrowed.views();
  if (views.empty()) return std::nullopt;
  std::optional<std::string> reason = guest.remote.count_access(views.front().start, began);
  if (reason) note_remote_use(home, RemoteUse::too_often);
  return reason;
}

Expected<> end_lending(Guest& guest) {
  const auto give_up_at = SteadyClock::now() + std::chrono::seconds(10);
  if (retry([&] { return guest.borrowed.ask_for_end(); },
            [&] { return guest.is_ending() || SteadyClock::now() > give_up_at; }))
    return {};
  return failure(ErrorCode::busy, "busy: others have not given back its shared memory yet, try again");
}

}  // namespace omig::host
