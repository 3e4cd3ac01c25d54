// SPDX-License-Identifier: Apache-2.0
// Reads of a file that no watch covers, and seeks to its end. What the deputy finds there is only an observation.
#include <sys/syscall.h>

#include "homed/host/syscall/revalidation.h"

namespace omig::host::cached {
namespace {

constexpr u64 kRenewableBytes = ReadWindow::kBlockBytes;
constexpr u64 kFirstBytes = 2 * kRenewableBytes;
// Both nodes hash these for one round trip.
constexpr u64 kMostRenewedBytes = 2 * kRenewableBytes * ReadWindow::kMostBlocks;
constexpr u32 kLeastDescents = 2;  // One may be chance.

u64 whole_blocks(u64 bytes) { return (bytes + kRenewableBytes - 1) / kRenewableBytes * kRenewableBytes; }

// A backward pass reads each piece forwards, so it may step over the end of a window that was not made for it.
u32 descents_to(const ReadWindow& last, const Contents::Range& range) {
  if (range.at < last.start) return last.start - range.at <= kFirstBytes ? last.descents + 1 : 0;
  const u64 reached = range.at + (last.descents >= kLeastDescents ? range.bytes : 1);
  return reached <= last.start + last.length ? last.descents : 0;
}

// stdio reads a file back whenever it seeks in one that it writes, and a linker does so for each piece of each section.
// That gets aligned windows, as does a merge of runs in a temporary file. A pass in either direction gets growing ones,
// of up to `most_ahead`.
ReadWindow choose_window(const Request& request, const OpenFile& file, const Contents::Range& range, u64 most_ahead) {
  const ReadWindow* const last = file.windows.empty() ? nullptr : &file.windows.front();
  const u32 descents = last != nullptr ? descents_to(*last, range) : 0;
  if (descents >= kLeastDescents) {
    const u64 most_before = most_ahead - std::min(most_ahead, range.bytes + kRenewableBytes);
    const u64 before = std::min({2 * (last->start + last->length - range.at), most_before, range.at});
    const u64 length = whole_blocks(before + range.bytes) + kRenewableBytes;
    return {.start = range.at - before, .length = length, .descents = descents};
  }
  const u64 within = range.at % kRenewableBytes;
  if (file.last_batch != 0 && within + range.bytes <= kRenewableBytes &&
      (range.at != file.read_up_to || file.sequential_bytes < kRenewableBytes))
    return {.start = range.at - within, .length = kRenewableBytes, .descents = descents};
  const u64 used = last != nullptr ? range.at - last->start : kRenewableBytes;
  const u64 after_jump = offset_of_transfer(request) ? std::min(4 * range.bytes, kFirstBytes) : 0;
  const bool goes_on = last == nullptr || used <= last->bytes.size();
  const u64 length =
      goes_on ? whole_blocks(std::max(range.bytes, std::min(2 * used, most_ahead))) : std::max(range.bytes, after_jump);
  return {.start = range.at, .length = length, .descents = descents};
}

// A window that has ended too early is worth renewing, and so is one for a run of preads.
bool is_likely_to_be_reused(const Request& request, const OpenFile& file, const Contents::Range& range) {
  return offset_of_transfer(request) || std::ranges::any_of(file.windows, [&](const ReadWindow& each) {
           return each.covers(range.at) && each.covers(range.at + range.bytes - 1);
         });
}

// Makes a window for the range the file's first. Files that are read by turns share what can be renewed.
//
// One read of a busy file is no snapshot, and a guest that reads its parts in another order could see time go back. So
// the window keeps only what a second read confirms. Returns the range's bytes, for which the first read will do.
std::optional<std::string> fetch(Request& request, DescriptorTable::Locked& file, const Contents::Range& range) {
  const HomeFd fd = request.fd_arg(0);
  file.lock.unlock();
  const std::map<i32, FilePtr> others = table_of(request).in_use_beside(file.file, false);
  file.lock.lock();
  const u64 readers = std::ranges::count_if(others, [](const auto& each) { return !each.second->windows.empty(); });
  ReadWindow window =
      choose_window(request, *file.file, range, readers == 0 ? kMostReadOnLoop : kMostRenewedBytes / (readers + 2));
  window.is_reused = is_likely_to_be_reused(request, *file.file, range);
  file->make_room_for(window);  // The windows that it replaces need no renewal.
  const bool is_local_output = file->is_local && file->last_batch != 0;
  file.lock.unlock();

  Revalidation revalidation(request, kMostRenewedBytes);
  is_local_output ? revalidation.add(fd, file.file) : revalidation.add_windows(fd, file.file);
  for (const auto& [number, other] : others) revalidation.add(HomeFd{number}, other);
  std::vector<DeputyCall> calls = revalidation.calls_before();
  const size_t read_call = calls.size();
  window.bytes.resize(window.length);
  const Argument buffer = Argument::out_up_to({reinterpret_cast<u8*>(window.bytes.data()), window.length});
  u64 agreed = 0;
  calls.push_back(
      {SYS_pread64,
       {fd, buffer, window.length, window.start, Argument::room(wire::kRereadBytes), Argument::reread(&agreed)}});
  revalidation.append_calls_behind(&calls);
  const long got = observe(request, calls, &window.seen)[read_call];
  if (got < 0) return std::nullopt;
  window.bytes.resize(got);
  std::optional<std::string> bytes(window.part(range.at, range.bytes));
  window.shorten_to(agreed);
  if (bytes->empty() && !window.covers(range.at)) bytes.reset();  // An error may have ended the read before the range.
  revalidation.finish(window.seen);
  file.lock.lock();
  file->put_first(std::move(window));
  return bytes;
}

// Returns the window that tells what is at this offset, and makes it the file's first.
const ReadWindow* use_window_at(const Request& request, const DescriptorTable::Locked& file, u64 at) {
  std::vector<ReadWindow>& windows = file->windows;
  const auto found = std::ranges::find_if(
      windows, [&](const ReadWindow& each) { return each.covers(at) && still_holds(request, file, each.seen); });
  if (found == windows.end()) return nullptr;
  found->is_reused = true;
  std::rotate(windows.begin(), found, found + 1);
  return &windows.front();
}

// Returns true if the file is known to end before this offset. The guest may then be about to write that block, and to
// read it back.
bool note_read_behind_end(const Request& request, const DescriptorTable::Locked& file, u64 at) {
  if (at - file->end.at >= kLargestOffset || !still_holds(request, file, file->end.seen)) return false;
  if (const u64 start = at - at % kRenewableBytes; file->is_writable() && start >= file->end.at)
    file->put_first({start, kRenewableBytes, "", file->end.seen});
  return true;
}

// Returns nothing unless all of the range is known.
std::optional<std::string> known_bytes(const Request& request, const DescriptorTable::Locked& file,
                                       const Contents::Range& range) {
  std::string bytes;
  while (bytes.size() < range.bytes) {
    const u64 at = range.at + bytes.size();
    const ReadWindow* const window = use_window_at(request, file, at);
    if (window == nullptr) return note_read_behind_end(request, file, at) ? std::optional(bytes) : std::nullopt;
    bytes += window->part(at, range.bytes - bytes.size());
    if (window->has_end_of_file()) break;
  }
  return bytes;
}

}  // namespace

std::optional<std::string> read_from_windows(Request& request, DescriptorTable::Locked file,
                                             const Contents::Range& range, bool may_fetch) {
  file->expect_renewal();
  if (std::optional<std::string> bytes = known_bytes(request, file, range)) return bytes;
  return may_fetch ? fetch(request, file, range) : std::nullopt;
}

// An end that has only expired, and is found where it was, tells the guest nothing. Several files are renewed together
// all the same: one by one, the first would expire again before the last had its answer.
std::optional<u64> find_end(Request& request, DescriptorTable::Locked& file) {
  file->expect_renewal();
  const FileEnd before = file->end;
  if (still_holds(request, file, before.seen)) return before.at;
  if (!request.may_block) return std::nullopt;
  const bool has_only_expired = before.seen.asked_at != 0 && !table_of(request).is_changed_since(file, before.seen) &&
                                before.seen.knowledge == request.guest().cache.news().knowledge();
  file.lock.unlock();
  if (!has_only_expired || !table_of(request).in_use_beside(file.file, false).empty()) {
    const std::optional<struct stat> described = describe(request, file.file, true);
    file.lock.lock();
    return described ? std::optional<u64>(described->st_size) : std::nullopt;
  }
  struct stat status{};
  Observation seen;
  const auto is_known = [&](auto) { return std::cmp_equal(status.st_size, before.at); };
  observe(request, {{SYS_fstat, {request.fd_arg(0), Argument::out(writable_bytes_of(&status))}}}, &seen, is_known);
  file.lock.lock();
  if (status.st_ino != file->status.st_ino || status.st_dev != file->status.st_dev) return std::nullopt;
  file->end = {static_cast<u64>(status.st_size), seen};
  return file->end.at;
}

}  // namespace omig::host::cached
