// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/replicas.h"

#include <fcntl.h>
#include <sys/mman.h>

#include "homed/process/named_files.h"
#include "homed/process/sharing.h"
#include "lib/wire/access.h"

namespace omig::host {
namespace {

u64 start_of_block(Range view, u64 address) { return address - (address - view.lower()) % wire::kDigestBlockBytes; }

constexpr std::chrono::milliseconds kShortestLife{100};

// Renewing replicas is to take a twentieth of the guest's time.
Replicas::Clock::duration lifetime_for(Replicas::Clock::duration cost) {
  constexpr int kTimesTheCost = 20;
  constexpr Replicas::Clock::duration kLongest = std::chrono::seconds(5);
  return std::clamp<Replicas::Clock::duration>(kTimesTheCost * cost, kShortestLife, kLongest);
}

bool starts_small(u32 epoch) { return epoch == 8 || epoch % 32 == 0; }

}  // namespace

// A file has all its views replicated, or none.
std::vector<LocalPages::View> views_to_replicate(const image::Image& image, std::span<const Fd> files) {
  std::vector<LocalPages::View> views;
  for (const image::Vma& vma : image.vmas) {
    const auto file = static_cast<size_t>(vma.file);
    if ((vma.flags & image::kRemote) == 0 || !may_be_replicated(image.files[file].path)) continue;
    if (views.size() == kMostReplicatedViews) return {};
    views.push_back({Range(vma.start, vma.end), vma.offset, Fd(fcntl(files[file].get(), F_DUPFD_CLOEXEC, 0)), true});
  }
  return views;
}

// An older home gives the views of one file the same pages, so one could not keep them while another loses them.
std::vector<WatchableView> views_to_watch(const image::Image& image, std::span<const std::optional<FileId>> ids) {
  std::vector<WatchableView> views;
  for (const image::Vma& vma : image.vmas) {
    if ((vma.flags & image::kRemote) == 0 || (vma.prot & PROT_WRITE) != 0) continue;
    const std::optional<FileId>& id = ids[static_cast<size_t>(vma.file)];
    if (id && std::ranges::count(image.vmas, vma.file, &image::Vma::file) == 1)
      views.push_back({Range(vma.start, vma.end), *id});
  }
  return views;
}

std::vector<WatchableView> Replicas::take_watchable(u64 address) {
  const std::lock_guard lock(mutex_);
  const bool is_hit = !is_empty(pages_.range_of(address)) &&
                      std::ranges::any_of(watchable_, [&](const auto& each) { return contains(each.range, address); });
  return is_hit ? std::exchange(watchable_, {}) : std::vector<WatchableView>();
}

// Its blocks may be newer than those that the guest has of others.
void Replicas::watch(Range view) {
  const std::lock_guard lock(mutex_);
  if (have_watches_ended_ || pages_.range_of(view.lower()) != view) return;
  drop_pages();
  watched_.insert(view.lower());
}

void Replicas::end_watches() {
  const std::lock_guard lock(mutex_);
  have_watches_ended_ = true;
  watched_.clear();
  watched_blocks_.clear();
  drop_pages();
}

// A view that cannot be added stays a plain remote mapping.
void Replicas::add_view(LocalPages::View view) {
  const std::lock_guard lock(mutex_);
  view.hides_pages = true;
  pages_.add_view(std::move(view));
}

void Replicas::remove_views(Range range) {
  const std::lock_guard unmapping(unmapping_);
  const std::lock_guard lock(mutex_);
  drop_pages();
  std::erase_if(watchable_, [&](const WatchableView& each) { return intersects(each.range, range); });
  for (const Range& view : pages_.views()) {
    if (!intersects(view, range)) continue;
    pages_.remove_view(view);
    watched_.erase(view.lower());
    readable_ends_.erase(view.lower());
    shared_.erase(view.lower());
    watched_blocks_.erase(watched_blocks_.lower_bound(view.lower()), watched_blocks_.lower_bound(view.upper()));
  }
}

std::shared_ptr<void> Replicas::share_views() {
  const std::lock_guard lock(mutex_);
  watchable_.clear();
  watched_.clear();
  watched_blocks_.clear();
  drop_pages();
  for (const Range& view : pages_.views()) shared_.insert(view.lower());
  std::shared_ptr<void> children = children_.lock();
  if (!children) children_ = children = std::make_shared<char>();
  return children;
}

// A program that polls loads the same few words again and again, and so gets no replica of them. It may do so with
// one wide load, in memcmp, so such a load alone must never be enough.
bool Replicas::is_wanted(u64 instruction, u64 address, u64 bytes) {
  constexpr u64 kWidestAtomic = 16, kWord = 4;
  const std::lock_guard lock(mutex_);
  const Range view = pages_.range_of(address);
  if (is_empty(view) || is_shared(view)) return false;
  if (is_watched(view)) return true;
  const u64 counted = bytes <= kWidestAtomic ? 1 : loads_needed_ >= kFirstLoads ? bytes : kLaterLoads / 2 * kWord;
  for (u64 at = 0; at < counted && loads_.size() < loads_needed_; at += kWord) loads_.insert(address + at);
  scans_.note_load(instruction, view.lower());
  if (loads_.size() >= loads_needed_) scans_.confirm(view.lower());
  return scans_.is_scan();
}

// Returns absent blocks from this address to the end of its view, and then backwards from it.
std::vector<ViewBlock> Replicas::choose_blocks(u64 address, u64 bytes) const {
  constexpr u64 kStep = wire::kDigestBlockBytes;
  Range view = pages_.range_of(address);
  if (const auto end = readable_ends_.find(view.lower()); end != readable_ends_.end())
    view = Range(view.lower(), end->second);
  std::vector<ViewBlock> blocks;
  const auto takes = [&](u64 at) {
    if (!contains(view, at) || blocks.size() * kStep >= bytes) return false;
    if (!has_block(at)) blocks.push_back({Range(at, at + kStep) & view});
    return true;
  };
  const u64 first = start_of_block(view, address);
  for (u64 at = first; takes(at);) at += kStep;
  for (u64 at = first - kStep; takes(at);) at -= kStep;
  return blocks;
}

// A block that reaches beyond the end of its file has no digest, and databases map more than they have. Returns true if
// the first block was such, but has this address in its readable part. Later blocks of the view then end there.
bool Replicas::find_end(Deputy& home, const ViewBlock& first, u64 address) {
  if (first.digest != wire::PageDigest()) return false;
  const u64 end = reader_->end_of_readable(home, first.range);
  const std::lock_guard lock(mutex_);
  const Range view = pages_.range_of(address);
  if (is_empty(view) || end <= address || end == first.range.upper()) return false;
  readable_ends_[view.lower()] = end;
  return true;
}

// Each step compares all present blocks again, so the steps grow with them.
bool Replicas::extend(Deputy& home, pid_t thread, u64 address, const std::atomic<bool>& is_freezing,
                      const CheckWatches& check) {
  constexpr u64 kFirstBytes = 1 << 20, kMostWarmUpBytes = 64 << 20;
  constexpr u64 kFirstWatchedBytes = 256 << 10, kMostWatchedBytes = 8 << 20;
  constexpr size_t kMostLoads = 4096;
  const std::lock_guard transfer(transfer_);
  if (!reader_) reader_ = std::make_unique<BlockReader>(note_news_);
  std::unique_lock lock(mutex_);
  const Range view = pages_.range_of(address);
  if (is_empty(view) || is_shared(view)) return false;
  const u64 needed = start_of_block(view, address);
  // The file may have grown.
  if (const auto end = readable_ends_.find(view.lower()); end != readable_ends_.end() && address >= end->second) {
    readable_ends_.erase(end);
    drop_pages();
    return false;
  }
  // The kernel has swapped the page out, another thread has just brought it, or the instruction stores.
  if (const u64 page = page_down(address); has_block(needed))
    return pages_.remap(Range(page, page + kPageSize)) || repeating_.insert(thread).second;
  const u64 present = present_.size() * wire::kDigestBlockBytes;
  const u64 room =
      reader_->capacity() - std::min(reader_->capacity(), present + watched_blocks_.size() * wire::kDigestBlockBytes);
  if (room == 0) return false;
  if (is_watched(view)) {
    const auto has =
        std::distance(watched_blocks_.lower_bound(view.lower()), watched_blocks_.lower_bound(view.upper()));
    const u64 wanted = std::clamp<u64>(has * wire::kDigestBlockBytes, kFirstWatchedBytes, kMostWatchedBytes);
    std::vector<ViewBlock> blocks = choose_blocks(address, std::min(wanted, room));
    lock.unlock();
    return extend_watched(home, std::move(blocks), address, is_freezing, check);
  }
  // The retained pages may be this view's too, if another maps the same file.
  if (present == 0 && !retained_.empty() &&
      retained_.lower_bound(view.lower()) == retained_.lower_bound(view.upper())) {
    pages_.drop_all(watched_);
    retained_.clear();
  }
  // A pool's worker reads about as much for each task. Now and then it starts small, in case that has become less.
  const u64 expected = present == 0 && !starts_small(++first_steps_) ? dropped_bytes_ : 0;
  constexpr u64 kSmallStep = 12 << 20;
  const u64 to_fetch = std::max({kFirstBytes, present, std::min(3 * present, kSmallStep)});
  const u64 wanted = std::max({to_fetch, expected, has_just_fetched_ ? 0 : 3 * present});
  std::vector<ViewBlock> blocks = choose_blocks(address, std::min(wanted, room));
  const u64 epoch = epoch_;
  lock.unlock();

  const Clock::time_point began = Clock::now();
  // Unless anything has to be fetched in between, one round trip serves for both passes.
  std::vector<ViewBlock> second_pass = expected != 0 && !has_just_fetched_ ? blocks : std::vector<ViewBlock>();
  reader_->digest(home, blocks, second_pass);
  if (find_end(home, blocks.front(), address)) return true;
  const Clock::time_point digested = Clock::now();
  const auto goes_on = [&] { return epoch == epoch_ && !is_freezing; };
  const u64 fetched = reader_->fill(home, &blocks, to_fetch, goes_on);
  has_just_fetched_ = fetched != 0;
  if (has_just_fetched_ || second_pass.size() != blocks.size()) second_pass.clear();
  fetched_bytes_ += fetched;
  is_warming_up_ = has_just_fetched_ && fetched_bytes_ <= std::min(length(view), kMostWarmUpBytes);
  const Clock::time_point filled = Clock::now();
  if (is_freezing) return true;
  const bool is_installed = !blocks.empty() && goes_on() &&
                            validate_and_install(home, std::move(blocks), std::move(second_pass), epoch, check);

  lock.lock();
  if (epoch != epoch_) return false;
  if (!is_installed || !present_.contains(needed)) {
    loads_needed_ = std::clamp(2 * loads_needed_, kFirstLoads, kMostLoads);
    scans_.forget();
    drop_pages();
    return false;
  }
  loads_needed_ = kLaterLoads;
  repeating_.clear();
  cost_ += (digested - began) + (Clock::now() - filled);
  expires_at_ = Clock::now() + lifetime_for(cost_);
  return true;
}

// A new block may tell of a store to any other. So all are compared with home's after the last has been read, and the
// outdated ones go before the first new one comes. `now` is empty, or already has the digests for that.
bool Replicas::validate_and_install(Deputy& home, std::vector<ViewBlock> blocks, std::vector<ViewBlock> now, u64 epoch,
                                    const CheckWatches& check) {
  std::unique_lock lock(mutex_);
  for (const auto& [address, block] : present_) blocks.push_back(block);
  lock.unlock();
  if (now.size() != blocks.size()) {
    now = blocks;
    reader_->digest(home, now);
  }
  check();
  for (size_t i = blocks.size(); i-- > 0;) {
    ViewBlock& block = blocks[i];
    const std::lock_guard each(mutex_);
    if (epoch != epoch_) return false;
    if (block.digest != now[i].digest) {
      if (present_.contains(block.range.lower()) && !pages_.drop(block.range)) return false;
      present_.erase(block.range.lower());
    } else if (const BlockStore::Bytes bytes = std::exchange(block.bytes, {})) {
      present_[block.range.lower()] = block;
      expires_at_ = Clock::time_point::max();
      if (!install(block, *bytes)) return false;
    }
  }
  return true;
}

// While the watch lasts, the bytes are those of one version. The first block is the one that the thread needs.
bool Replicas::extend_watched(Deputy& home, std::vector<ViewBlock> blocks, u64 address,
                              const std::atomic<bool>& is_freezing, const CheckWatches& check) {
  const u64 needed = blocks.front().range.lower();
  reader_->digest(home, blocks);
  if (find_end(home, blocks.front(), address)) return true;
  reader_->fill(home, &blocks, UINT64_MAX, [&] { return !is_freezing; });
  is_warming_up_ = true;
  if (is_freezing) return true;
  check();
  const std::lock_guard lock(mutex_);
  for (const ViewBlock& block : blocks) {
    if (!is_watched(pages_.range_of(block.range.lower()))) return false;
    if (pages_.install(block.range.lower(), *block.bytes)) watched_blocks_.insert(block.range.lower());
  }
  repeating_.clear();
  return watched_blocks_.contains(needed);
}

bool Replicas::install(const ViewBlock& block, std::span<const u8> bytes) {
  if (const auto retained = retained_.extract(block.range.lower())) {
    if (retained.mapped().digest == block.digest && pages_.remap(block.range)) return true;
    if (!pages_.drop(retained.mapped().range)) return false;
  }
  return pages_.install(block.range.lower(), bytes);
}

// Returns none unless all present blocks can be retained, and are worth a call in the guest for each view.
std::vector<Range> Replicas::views_to_unmap() const {
  constexpr size_t kLeastBlocks = 8;
  std::vector<Range> views;
  for (auto block = present_.begin(); block != present_.end(); block = present_.lower_bound(views.back().upper()))
    views.push_back(pages_.range_of(block->first));
  if (!pages_.can_remap() || present_.size() < kLeastBlocks * views.size()) views.clear();
  return views;
}

// Freeing the pages and filling new ones takes five times as long as unmapping them and mapping them again. No block
// is added meanwhile, because the caller shares `transfer_`.
void Replicas::retain_pages(const Unmap& unmap) {
  const std::lock_guard unmapping(unmapping_);
  std::unique_lock lock(mutex_);
  const std::vector<Range> views = views_to_unmap();
  const u64 epoch = epoch_;
  lock.unlock();
  if (views.empty() || !std::ranges::all_of(views, unmap)) return;
  lock.lock();
  if (epoch != epoch_) return;
  for (const auto& [address, unused] : std::exchange(retained_, present_))
    if (!pages_.drop(unused.range)) return drop_pages();
  begin_epoch();
}

void Replicas::drop_present() { present_.empty() ? begin_epoch() : drop_pages(); }

void Replicas::drop_pages() {
  pages_.drop_all(watched_);
  retained_.clear();
  begin_epoch();
}

void Replicas::begin_epoch() {
  ++epoch_;
  constexpr u64 kMostExpected = 32 << 20;
  if (!present_.empty()) dropped_bytes_ = std::min(present_.size() * wire::kDigestBlockBytes, kMostExpected);
  present_.clear();
  loads_.clear();
  scans_.end_epoch();
  cost_ = {};
}

void Replicas::drop() {
  const std::lock_guard lock(mutex_);
  drop_present();
}

std::shared_lock<std::shared_mutex> Replicas::suspend(bool is_load, const Unmap& unmap) {
  std::shared_lock transfer(transfer_);
  retain_pages(unmap);
  const std::lock_guard lock(mutex_);
  if (!is_load || !present_.empty()) drop_present();
  return transfer;
}

std::optional<std::chrono::milliseconds> Replicas::expire() {
  const std::lock_guard lock(mutex_);
  if (present_.empty() || expires_at_ == Clock::time_point::max()) return std::nullopt;
  const Clock::duration left = expires_at_ - Clock::now();
  if (left > Clock::duration()) return std::chrono::ceil<std::chrono::milliseconds>(left);
  scans_.forget();  // The guest may be polling.
  drop_pages();
  return std::nullopt;
}

}  // namespace omig::host
