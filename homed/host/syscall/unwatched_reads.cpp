// SPDX-License-Identifier: Apache-2.0
// Reads of a file that no watch covers, and seeks to its end. What the deputy finds there is only an observation.
#include <sys/syscall.h>

#include <deque>

#include "homed/host/memory/page_digests.h"
#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

constexpr u32 kMostWindows = wire::FileDigestRequest::kMostBlocks;
constexpr u64 kRenewableBytes = wire::FileDigestRequest::kBlockBytes;
constexpr u64 kFirstBytes = 2 * kRenewableBytes;
constexpr u64 kMostRenewedBytes = 2 * kMostWindows * kRenewableBytes;  // Both nodes hash these for one round trip.
constexpr u32 kLeastDescents = 2;                                      // One may be chance.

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

// Only a file that the guest writes keeps several windows, each of one block.
bool is_superseded(const ReadWindow& window, const OpenFile& file, const ReadWindow& by) {
  return file.last_batch == 0 || window.length != kRenewableBytes || window.start == by.start;
}

void put_first(OpenFile& file, ReadWindow window) {
  std::erase_if(file.windows, [&](const ReadWindow& other) { return is_superseded(other, file, window); });
  if (file.windows.size() == kMostWindows) file.windows.pop_back();
  file.windows.insert(file.windows.begin(), std::move(window));
}

// A new window is news, which ends all other observations. So home compares those that are in use with what the file
// holds now. It does that after the read, in case the new window tells of a change to them.
class Renewal {
 public:
  Renewal(HomeFd fd, FilePtr file) : file_(std::move(file)), compared_{.fd = static_cast<u32>(fd.value)} {
    std::ranges::copy(digests().key(), compared_.key);
  }

  // The table is locked. The window is left out unless it fits into the request and into `budget`.
  void add(const ReadWindow& window, u64* budget) {
    if (window.length % kRenewableBytes != 0 || window.length > *budget ||
        compared_.blocks + window.length / kRenewableBytes > kMostWindows)
      return;
    *budget -= window.length;
    for (u64 at = 0; at < window.length; at += kRenewableBytes)
      compared_.offsets[compared_.blocks++] = window.start + at;
  }

  // `room` is the buffer into which the deputy reads.
  void ask(std::span<u8> room, bool asks_for_end, std::vector<DeputyCall>* calls) {
    if (asks_for_end) calls->push_back({SYS_fstat, {compared_.fd, Argument::out(writable_bytes_of(&status_))}});
    if (compared_.blocks != 0)
      calls->push_back(
          {wire::kDigestFileCall,
           {Argument::in(bytes_of(compared_)), Argument::out(writable_bytes_of(&found_)), Argument::out_up_to(room)}});
  }

  void finish(DescriptorTable& table, const Observation& seen) const {
    const auto file = table.find(home_fd(compared_.fd));
    if (file.file != file_) return;
    if (status_.st_mode != 0 && std::cmp_equal(status_.st_size, file->end.at)) file->end.seen = seen;
    for (ReadWindow& window : file->windows)
      if (is_unchanged(window)) window.seen = seen;
  }

 private:
  static PageDigests& digests() {
    thread_local PageDigests digests;
    return digests;
  }

  bool is_unchanged(const ReadWindow& window) const {
    const std::span<const u64> offsets = std::span(compared_.offsets).first(compared_.blocks);
    const std::span<const u8> bytes = Argument::text(window.bytes).input.first(window.bytes.size());
    for (u64 at = 0; at < window.length; at += kRenewableBytes) {
      const auto offset = std::ranges::find(offsets, window.start + at);
      const std::span<const u8> rest = bytes.subspan(std::min(at, bytes.size()));
      if (window.length % kRenewableBytes != 0 || offset == offsets.end() ||
          found_.at(offset - offsets.begin()) != digests().of(rest.first(std::min(rest.size(), kRenewableBytes))))
        return false;
    }
    return true;
  }

  const FilePtr file_;
  wire::FileDigestRequest compared_;
  std::array<wire::PageDigest, kMostWindows> found_{};
  struct stat status_ {};
};

// Makes a window for the range the file's first. Files that are read by turns share what can be renewed.
bool fetch(Request& request, DescriptorTable::Locked& file, const Contents::Range& range, bool is_reused) {
  DescriptorTable& table = table_of(request);
  file.lock.unlock();
  std::map<i32, FilePtr> in_use = table.to_renew_with(file.file);
  file.lock.lock();
  const u64 most_ahead = in_use.empty() ? kMostReadOnLoop : kMostRenewedBytes / (in_use.size() + 2);
  ReadWindow window = choose_window(request, *file.file, range, most_ahead);
  window.is_reused = is_reused;
  window.bytes.resize(window.length);
  const Argument buffer = Argument::out_up_to({reinterpret_cast<u8*>(window.bytes.data()), window.length});
  std::vector<DeputyCall> calls{{SYS_pread64, {request.fd_arg(0), buffer, window.length, window.start}}};

  std::deque<Renewal> renewals;
  std::vector<u8> room(kRenewableBytes);
  u64 budget = request.guest().deputy.can(wire::kAbleToDigestFiles) ? kMostRenewedBytes : 0;
  const auto renew = [&](HomeFd fd, const FilePtr& each) {
    Renewal& renewal = renewals.emplace_back(fd, each);
    for (const ReadWindow& other : each->windows)
      if (each == file.file ? other.is_reused && !is_superseded(other, *each, window)
                            : other.is_reused || &other == &each->windows.front())
        renewal.add(other, &budget);
    renewal.ask(room, each->is_local && each->last_batch != 0, &calls);
  };
  renew(request.fd_arg(0), file.file);
  for (const auto& [number, other] : in_use) renew(HomeFd{number}, other);
  file.lock.unlock();

  const long got = observe(request, calls, &window.seen)[0];
  if (got < 0) return false;
  window.bytes.resize(got);
  for (const Renewal& renewal : renewals) renewal.finish(table, window.seen);
  file.lock.lock();
  put_first(*file.file, std::move(window));
  return true;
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
    put_first(*file.file, {start, kRenewableBytes, "", file->end.seen});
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
  // A window that has ended too early is worth renewing, and so is one for a run of preads.
  const bool is_reused = offset_of_transfer(request) || std::ranges::any_of(file->windows, [&](const ReadWindow& each) {
                           return each.covers(range.at) && each.covers(range.at + range.bytes - 1);
                         });
  file->expect_renewal();
  if (std::optional<std::string> bytes = known_bytes(request, file, range)) return bytes;
  if (!may_fetch || !fetch(request, file, range, is_reused)) return std::nullopt;
  return std::string(file->windows.front().part(range.at, range.bytes));
}

// An end that has only expired, and is found where it was, tells the guest nothing.
std::optional<u64> find_end(Request& request, DescriptorTable::Locked& file) {
  file->expect_renewal();
  const FileEnd before = file->end;
  if (still_holds(request, file, before.seen)) return before.at;
  if (!request.may_block) return std::nullopt;
  const bool has_only_expired = before.seen.asked_at != 0 && !table_of(request).is_changed_since(file, before.seen) &&
                                before.seen.knowledge == request.guest().cache.news().knowledge();
  file.lock.unlock();
  struct stat status {};
  Observation seen;
  const auto is_known = [&](auto) { return has_only_expired && std::cmp_equal(status.st_size, before.at); };
  observe(request, {{SYS_fstat, {request.fd_arg(0), Argument::out(writable_bytes_of(&status))}}}, &seen, is_known);
  file.lock.lock();
  if (status.st_ino != file->status.st_ino || status.st_dev != file->status.st_dev) return std::nullopt;
  file->end = {static_cast<u64>(status.st_size), seen};
  return file->end.at;
}

}  // namespace omig::host::cached
