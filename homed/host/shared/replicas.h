// SPDX-License-Identifier: Apache-2.0
// Read-only copies of blocks of a guest's remote mappings, which it keeps until it may have learned of a store
// (docs/internals/replicas.md). Any thread may use this class. Only the three functions for a fault wait for the
// network.
#pragma once

#include <atomic>
#include <set>
#include <shared_mutex>

#include "homed/host/shared/block_reader.h"
#include "homed/host/shared/local_pages.h"
#include "homed/host/shared/scan_predictor.h"
#include "homed/host/store/files.h"

namespace omig::host {

// Returns the views of an image that may be replicated. `files` are the empty files that its guest maps.
std::vector<LocalPages::View> views_to_replicate(const image::Image& image, std::span<const Fd> files);

// A read-only view that came with the guest. The file server may be able to report its file's next writer.
struct WatchableView {
  Range range;
  FileId id;  // This is that of the empty file which the guest maps.
};
std::vector<WatchableView> views_to_watch(const image::Image& image, std::span<const std::optional<FileId>> ids);

class Replicas {
 public:
  using Clock = std::chrono::steady_clock;
  // It is called between the last answer from home and any new block, and calls end_watches() if that is due.
  using CheckWatches = std::function<void()>;
  // Has the guest apply MADV_DONTNEED to a range. Returns false if that has failed.
  using Unmap = std::function<bool(Range)>;

  Replicas(LocalPages pages, std::vector<WatchableView> watchable, std::function<void()> note_news)
      : note_news_(std::move(note_news)), pages_(std::move(pages)), watchable_(std::move(watchable)) {}

  // Returns all watchable views, once, if one of them has this address.
  std::vector<WatchableView> take_watchable(u64 address);
  // The blocks of this view stay until end_watches() is called, after which no view is watched again.
  void watch(Range view);
  void end_watches();

  void add_view(LocalPages::View view);
  // The views that this range touches become plain remote mappings.
  void remove_views(Range range);
  // A child maps the same files without a userfaultfd. So the present views stay empty while the result is held.
  std::shared_ptr<void> share_views();

  // Counts a load that has faulted. Returns true if the guest reads enough for extend() to be worth its cost.
  bool is_wanted(u64 instruction, u64 address, u64 bytes);
  // Returns true if the thread is to repeat its load, and false if home must execute it.
  bool extend(Deputy& home, pid_t thread, u64 address, const std::atomic<bool>& is_freezing, const CheckWatches& check);
  // Returns true if the latest extension has fetched bytes that every reader needs once.
  bool is_warming_up() const { return is_warming_up_; }

  // This and the next two leave the blocks of watched views.
  void drop();
  // The guest has no replicas while the result is held for an access at home. Their pages may be retained.
  std::shared_lock<std::shared_mutex> suspend(bool is_load, const Unmap& unmap);
  // Drops them if they are too old. Returns when to call it again, if any are left.
  std::optional<std::chrono::milliseconds> expire();

 private:
  static constexpr size_t kFirstLoads = 64, kLaterLoads = 4;

  // These need `mutex_` to be held.
  bool is_watched(Range view) const { return watched_.contains(view.lower()); }
  bool is_shared(Range view) const { return !children_.expired() && shared_.contains(view.lower()); }
  bool has_block(u64 address) const { return present_.contains(address) || watched_blocks_.contains(address); }
  std::vector<ViewBlock> choose_blocks(u64 address, u64 bytes) const;
  std::vector<Range> views_to_unmap() const;
  bool install(const ViewBlock& block, std::span<const u8> bytes);
  void begin_epoch();
  void drop_present();
  void drop_pages();

  void retain_pages(const Unmap& unmap);
  bool validate_and_install(Deputy& home, std::vector<ViewBlock> blocks, std::vector<ViewBlock> now, u64 epoch,
                            const CheckWatches& check);
  bool find_end(Deputy& home, const ViewBlock& first, u64 address);
  bool extend_watched(Deputy& home, std::vector<ViewBlock> blocks, u64 address, const std::atomic<bool>& is_freezing,
                      const CheckWatches& check);

  const std::function<void()> note_news_;
  std::shared_mutex transfer_;  // Accesses share it, and extend() has it alone. It protects the next three fields.
  std::unique_ptr<BlockReader> reader_;  // A guest that never needs one does not keep the block store alive.
  bool has_just_fetched_ = false;
  u64 fetched_bytes_ = 0;
  std::atomic<bool> is_warming_up_ = false;

  std::mutex unmapping_;  // A view is not removed meanwhile, because other memory could take its place.
  std::mutex mutex_;      // Protects the following fields.
  LocalPages pages_;
  std::vector<WatchableView> watchable_;
  std::set<u64> watched_, watched_blocks_;  // These are the addresses of views, and of their blocks that are present.
  bool have_watches_ended_ = false;
  std::weak_ptr<void> children_;  // It lasts while a descendant on this node may map the views in `shared_`.
  std::set<u64> shared_;
  std::map<u64, u64> readable_ends_;   // The files of the views at these addresses were last seen to end early.
  std::map<u64, ViewBlock> present_;   // These are the blocks of all other views, by address.
  std::map<u64, ViewBlock> retained_;  // The pages of these are still in the views' files, but not mapped.
  std::atomic<u64> epoch_ = 0;         // Each drop() begins a new one.
  std::set<u64> loads_;                // The guest has loaded from these addresses in this epoch.
  size_t loads_needed_ = kFirstLoads;
  ScanPredictor scans_;
  u64 dropped_bytes_ = 0;  // The guest had so many when it last lost its replicas.
  u32 first_steps_ = 0;
  std::set<pid_t> repeating_;  // These threads have faulted on a block that is present.
  Clock::duration cost_{};     // It would take this long to get the present blocks again.
  Clock::time_point expires_at_;
};

}  // namespace omig::host
