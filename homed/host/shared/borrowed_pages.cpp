// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/borrowed_pages.h"

#include "homed/host/shared/home_access.h"

namespace omig::host {
namespace {

using lending::Grant;
using lending::Mode;

constexpr u64 kTransferBytes = 1 << 20;

Range range_of(lending::Extent extent) { return {extent.start, std::max(extent.start, extent.end)}; }
lending::Extent extent_of(Range range) { return {range.lower(), range.upper()}; }
Range pages_of(u64 address, u64 bytes) {
  const u64 start = std::min(address, lending::kEverything.end);
  return {page_down(start), page_up(start + std::min(bytes, lending::kEverything.end))};
}

// Calls `transfer` for each piece of the range, with room for its bytes.
bool in_pieces(Range range, const std::function<bool(u64, std::span<u8>)>& transfer) {
  const u64 room = std::min(kTransferBytes, length(range));
  const auto buffer = std::make_unique_for_overwrite<u8[]>(room);  // NOLINT(modernize-avoid-c-arrays)
  for (u64 at = range.lower(); at < range.upper(); at += room)
    if (!transfer(at, {buffer.get(), std::min(room, range.upper() - at)})) return false;
  return true;
}

}  // namespace

void BorrowedPages::adopt(LocalPages pages, Ask ask) {
  pages_ = std::move(pages);
  ask_ = std::move(ask);
  for (const Range& view : pages_.views()) guarded_ += view;
  is_on_ = !guarded_.empty();
}

bool BorrowedPages::guards(u64 address, u64 bytes) const {
  if (!is_on_ || bytes == 0) return false;
  const std::lock_guard lock(mutex_);
  return intersects(guarded_, pages_of(address, bytes));
}

std::vector<lending::Extent> BorrowedPages::views() const {
  const std::lock_guard lock(transfer_);
  std::vector<lending::Extent> extents;
  std::ranges::transform(pages_.views(), std::back_inserter(extents), extent_of);
  return extents;
}

bool BorrowedPages::has_copy_of(u64 address) const {
  const std::lock_guard lock(transfer_);
  return contains(present_, address);
}

// One that goes back and forth between neighbouring pages looks like a stream at each step.
bool BorrowedPages::continues_stream(u64 address) const {
  const std::lock_guard lock(transfer_);
  return wish_for(address, false).streams && std::ranges::count(faults_, page_down(address)) == 0;
}

// A set joins neighbouring views, which are different files.
std::vector<Range> BorrowedPages::by_view(const Ranges& ranges) const {
  std::vector<Range> parts;
  for (const Range& view : pages_.views())
    for (auto [at, end] = ranges.equal_range(view); at != end; ++at) parts.push_back(*at & view);
  return parts;
}

// A stream's window grows, and other faults want an aligned block. What is made writable counts as written.
lending::Wish BorrowedPages::wish_for(u64 address, bool writes) const {
  constexpr u64 kMostWindow = 4 << 20;
  constexpr u64 kGrowth = 4;
  const u64 block = writes ? 64 << 10 : 256 << 10;
  const Range page = pages_of(address, 1);
  // memcpy goes downwards on some processors.
  auto before = std::ranges::find(streams_, page.lower(), [](const Range& each) { return each.upper(); });
  const bool goes_up = before != streams_.end();
  if (!goes_up) before = std::ranges::find(streams_, page.upper(), [](const Range& each) { return each.lower(); });
  const bool streams = before != streams_.end();
  // What lies behind a writer's slice is often another's, and would travel both ways for nothing.
  const auto written = dirty_.find(goes_up ? page.lower() - 1 : page.upper());
  const u64 slice = written != dirty_.end() ? length(*written) : 0;
  const u64 most = writes ? page_down(std::max(kMostWindow, slice) / kGrowth) : kMostWindow;
  const u64 bytes = streams ? std::min({kGrowth * length(*before), kMostWindow, most}) : block;
  const u64 start = !streams  ? address / block * block
                    : goes_up ? page.lower()
                              : page.upper() - std::min(bytes, page.upper());
  return {writes ? Mode::write : Mode::read, extent_of(page),
          extent_of(Range(start, start + bytes) & pages_.range_of(address)), streams};
}

void BorrowedPages::note_fault(u64 address, Range got) {
  constexpr size_t kMostStreams = 32, kMostFaults = 8;
  faults_.push_front(page_down(address));
  if (faults_.size() > kMostFaults) faults_.pop_back();
  std::erase_if(streams_, [&](const Range& each) {
    return each.upper() == got.lower() || each.lower() == got.upper() || each == got;
  });
  streams_.push_front(got);
  if (streams_.size() > kMostStreams) streams_.pop_back();
}

bool BorrowedPages::fetch(Deputy& home, Range range, const OnArrival& on_arrival) {
  const auto fetch_piece = [&](u64 address, std::span<u8> bytes) {
    const Range piece(address, address + bytes.size());
    const bool has_arrived = load_at_home(home, address, bytes);
    if (has_arrived) on_arrival();
    const bool is_there = has_arrived && pages_.install(address, bytes);
    if (is_there)
      present_ += piece;
    else
      pages_.drop(piece);
    return is_there;
  };
  Ranges missing(range);
  for (auto [at, end] = present_.equal_range(range); at != end; ++at) missing -= *at;
  return std::ranges::all_of(missing, [&](Range part) { return in_pieces(part, fetch_piece); });
}

bool BorrowedPages::make_writable(Range range) {
  dirty_ += range;
  is_dirty_ = true;
  return pages_.protect(range, false);
}

// No lock is held while home is asked, because home may be waiting for this guest to give something back.
BorrowedPages::Outcome BorrowedPages::borrow(Deputy& home, u64 address, bool writes, const OnArrival& on_arrival) {
  std::unique_lock lock(transfer_);
  if (!guards(address, 1) || contains(writes ? dirty_ : present_, address)) return Outcome::done;
  const lending::Wish wish = wish_for(address, writes);
  Range got = range_of(wish.wanted);
  if (const auto owned = owned_.find(address); owned != owned_.end()) {
    got = got & *owned;
  } else {
    lock.unlock();
    const Grant grant = ask_(wish);
    if (take_permission(grant)) return Outcome::done;
    lock.lock();
    got = got & range_of(grant.extent) & pages_.range_of(address);
    if (grant.kind != Grant::Kind::lent || grant.number < last_recall_ || !grant.extent.is_pages() ||
        !contains(got, address))
      return Outcome::later;
    if (!fetch(home, got, on_arrival)) return Outcome::failed;
    if (writes) owned_ += got;
  }
  note_fault(address, got);
  return !writes || make_writable(got) ? Outcome::done : Outcome::failed;
}

bool BorrowedPages::take_permission(const Grant& grant) {
  if (grant.kind == Grant::Kind::over) end();
  if (grant.kind != Grant::Kind::at_home) return grant.kind == Grant::Kind::over;
  const std::lock_guard lock(mutex_);
  guarded_ -= range_of(grant.extent);
  return true;
}

bool BorrowedPages::keep_at_home(u64 address, u64 bytes) {
  if (!guards(address, bytes)) return true;
  std::unique_lock lock(transfer_);
  const std::vector<Range> parts = by_view(Ranges(pages_of(address, bytes)));
  lock.unlock();
  for (const Range& part : parts)
    if (guards(part.lower(), length(part))) take_permission(ask_({Mode::at_home, extent_of(part), extent_of(part)}));
  return !guards(address, bytes);
}

bool BorrowedPages::ask_for_end() {
  if (is_on_) take_permission(ask_({Mode::end}));
  return !is_on_;
}

// All pages are protected before any is read, so that home gets no store of a thread without its earlier ones.
bool BorrowedPages::write_back(Deputy& home) {
  if (!is_dirty_) return true;
  const std::lock_guard lock(transfer_);
  const std::vector<Range> parts = by_view(dirty_);
  const auto store_piece = [&](u64 address, std::span<u8> bytes) {
    return pages_.read(address, bytes) && store_at_home(home, address, bytes);
  };
  if (!std::ranges::all_of(parts, [&](Range part) { return pages_.protect(part, true); }) ||
      !std::ranges::all_of(parts, [&](Range part) { return in_pieces(part, store_piece); }))
    return false;
  dirty_.clear();
  is_dirty_ = false;
  return true;
}

bool BorrowedPages::give_back(const lending::Recall& recall) {
  const Range range = range_of(recall.extent);
  const std::lock_guard lock(transfer_);
  last_recall_ = std::max(last_recall_, recall.number);
  if (intersects(dirty_, range)) return false;
  owned_ -= range;
  if (recall.may_read_on) return true;
  if (!std::ranges::all_of(by_view(Ranges(range)), [&](Range part) { return pages_.drop(part); })) return false;
  present_ -= range;
  return true;
}

void BorrowedPages::end() {
  const std::lock_guard lock(transfer_);
  last_recall_ = lending::Recall::kLast;
  pages_.disarm();
  for (Ranges* const ranges : {&present_, &owned_, &dirty_}) ranges->clear();
  is_on_ = is_dirty_ = false;
}

// Another thread may have written since the last write_back().
bool BorrowedPages::unmap(Range range) {
  const std::lock_guard lock(transfer_);
  std::vector<Range> views = pages_.views();
  std::erase_if(views, [&](const Range& view) { return !intersects(view, range); });
  if (intersects(dirty_, range) || !std::ranges::all_of(views, [&](Range view) { return contains(range, view); }))
    return false;
  for (const Range& view : views) pages_.remove_view(view);
  present_ -= range;
  owned_ -= range;
  const std::lock_guard guarded(mutex_);
  guarded_ -= range;
  return true;
}

}  // namespace omig::host
