// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/borrowing.h"

#include <fmt/format.h>
#include <sys/syscall.h>

#include <thread>

#include "homed/host/shared/direct_calls.h"
#include "homed/host/shared/robust_words.h"
#include "homed/host/syscall/handlers.h"

namespace omig::host {
namespace {

using syscalls::Cached;

// Repeats `attempt` with growing pauses until it succeeds, or the wait is given up.
bool retry(const std::function<bool()>& attempt, const std::function<bool()>& is_given_up) {
  constexpr std::chrono::microseconds kLongestPause{20'000};
  for (std::chrono::microseconds pause{500}; !attempt(); pause = std::min(pause * 3 / 2, kLongestPause)) {
    if (is_given_up()) return false;
    std::this_thread::sleep_for(pause);
  }
  return true;
}

// Home may need this guest frozen to get a page for the one that this guest waits for.
bool retry_unless_frozen(const Guest& guest, const std::function<bool()>& attempt) {
  return retry(attempt, [&] { return guest.freezing || guest.is_ending(); });
}

// An instruction that is not understood is taken for a load first, and faults again if it is none.
bool is_store(const BorrowedPages& pages, const std::optional<Instruction>& instruction, const user_regs_struct& regs,
              u64 address) {
  if (!instruction) return pages.has_copy_of(address);
  if (instruction->kind == Instruction::Kind::copy) return address - regs.rdi < instruction->bytes;
  return instruction->kind != Instruction::Kind::load;
}

// Nobody can learn of these calls. Among them are those that the tracer injects, and waits for.
bool is_unobservable(const Request& request) {
  constexpr std::array kQuestions{Cached::stat,     Cached::access,   Cached::read_link,  Cached::get_cwd,
                                  Cached::identity, Cached::constant, Cached::local_first};
  const u32 nr = request.row.nr;
  if (request.thread.trace.frozen || nr == SYS_rt_sigaction) return true;
  if (nr == SYS_munmap) return !request.guest().remote.touches(request.args[0], request.args[1]);
  return request.row.route == syscalls::Route::local || nr == SYS_clock_gettime || nr == SYS_getrusage ||
         nr == SYS_times || std::ranges::count(kQuestions, request.row.cached) != 0;
}

// Returns the parts of shared memory that the deputy would use for this call. row_for_remote_memory() knows the calls.
std::vector<lending::Extent> used_by_deputy(const Request& request) {
  const std::array<u64, 6>& args = request.args;
  if (request.row.route != syscalls::Route::home) return {};
  if (request.row.nr == SYS_futex) {
    const FutexCommand futex(args[1]);
    return {{args[0], args[0] + sizeof(u32)},
            {args[3], args[3] + (futex.has_timeout() ? sizeof(timespec) : 0)},
            {args[4], args[4] + (futex.has_second_word() ? sizeof(u32) : 0)}};
  }
  return transfers_plain_buffer(request.row.nr) ? std::vector<lending::Extent>{{args[1], args[1] + args[2]}}
                                                : std::vector<lending::Extent>();
}

// A child or another program would be a user that home does not know of.
std::optional<Verdict> guard_descriptors(Request& request) {
  if (request.guest().files.segment_fds().empty()) return std::nullopt;
  if (request.row.handler == syscalls::Handler::exec)
    return Verdict::go_home("it executes a program that may inherit its shared memory");
  const Verdict verdict = handlers::guard_segments(request);
  return verdict.kind != Verdict::Kind::forward ? std::optional(verdict) : std::nullopt;
}

std::optional<Verdict> guard_mapping(Request& request) {
  Guest& guest = request.guest();
  const u32 nr = request.row.nr;
  const u64 start = request.args[0];
  if ((nr != SYS_munmap && nr != SYS_mprotect) || !guest.remote.touches(start, request.args[1])) return std::nullopt;
  if (!request.may_block) return Verdict::needs_worker();
  const bool is_valid = start % kPageSize == 0 && request.args[1] < lending::kEverything.end - start - kPageSize;
  const Range range(start, page_up(start + request.args[1]));
  const auto is_hit = [&](lending::Extent view) { return intersects(range, Range(view.start, view.end)); };
  if (is_valid &&
      (nr == SYS_munmap ? guest.borrowed.unmap(range) : std::ranges::none_of(guest.borrowed.views(), is_hit)))
    return std::nullopt;
  return Verdict::go_home("it changes a mapping whose pages it borrows");
}

}  // namespace

// To the caches a page is like an access: its contents are news.
const char* borrow_for_fault(GuestThread& thread, const std::optional<Instruction>& instruction,
                             const user_regs_struct& regs, u64 address, bool* was_contended) {
  using Outcome = BorrowedPages::Outcome;
  Guest& guest = *thread.guest;
  const bool writes = is_store(guest.borrowed, instruction, regs, address);
  const bool streams = guest.borrowed.continues_stream(address);
  Outcome outcome = Outcome::later;
  guest.cache.flush();
  retry_unless_frozen(guest, [&] {
    outcome = guest.borrowed.borrow(thread.deputy, address, writes);
    *was_contended |= outcome == Outcome::later && !streams;
    return outcome != Outcome::later;
  });
  return outcome == Outcome::failed ? "it cannot borrow a page of its shared memory" : nullptr;
}

bool await_pages_at_home(Guest& guest, u64 address, u64 bytes) {
  return retry_unless_frozen(guest, [&] { return guest.borrowed.keep_at_home(address, bytes); });
}

void write_back_pages(Guest& guest, Deputy& home) {
  if (!guest.borrowed.is_dirty()) return;
  guest.cache.flush();
  if (!guest.borrowed.write_back(home)) {
    if (!guest.is_ending()) fmt::print(stderr, "omig-host: the pages of {} did not get home\n", guest.home_pid.value);
    guest.on_deputy_lost();
  }
}

std::optional<Verdict> guard_borrowed_pages(Request& request) {
  Guest& guest = request.guest();
  if (guest.borrowed.is_dirty() && !is_unobservable(request)) {
    if (!request.may_block) return Verdict::needs_worker();
    if (holds_borrowed_robust_mutex(guest)) return Verdict::go_home(kBorrowedRobustMutex);
    write_back_pages(guest, request.home);
  }
  for (const auto& [start, end] : used_by_deputy(request)) {
    if (!guest.borrowed.guards(start, end - start)) continue;
    if (!request.may_block) return Verdict::needs_worker();
    if (!await_pages_at_home(guest, start, end - start)) return Verdict::interrupt(false);
  }
  if (std::optional<Verdict> verdict = guard_descriptors(request)) return verdict;
  return guard_mapping(request);
}

Expected<> end_lending(Guest& guest) {
  const auto give_up_at = SteadyClock::now() + std::chrono::seconds(10);
  if (retry([&] { return guest.borrowed.ask_for_end(); },
            [&] { return guest.is_ending() || SteadyClock::now() > give_up_at; }))
    return {};
  return failure(ErrorCode::busy, "busy: others have not given back its shared memory yet, try again");
}

}  // namespace omig::host
