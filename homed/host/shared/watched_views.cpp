// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/watched_views.h"

namespace omig::host {

void WatchedViews::add(Range range, u64 offset, FileVersion version) {
  constexpr size_t kMostRecent = 16;
  const std::lock_guard lock(mutex_);
  const auto known =
      std::ranges::find(recent_, version.identity, [](const auto& file) { return file->version.identity; });
  std::shared_ptr<File> file =
      known != recent_.end() ? *known : recent_.emplace_back(std::make_shared<File>(File{std::move(version)}));
  views_.push_back(std::make_shared<View>(View{range, offset, std::move(file)}));
  if (recent_.size() > kMostRecent) recent_.pop_front();
}

void WatchedViews::remove(Range range) {
  const std::lock_guard lock(mutex_);
  std::erase_if(views_, [&](const auto& view) { return intersects(view->range, range); });
}

WatchedViews::Views WatchedViews::views_of(std::span<const ViewBlock> blocks) {
  const std::lock_guard lock(mutex_);
  Views found;
  for (const ViewBlock& block : blocks) {
    const auto view =
        std::ranges::find_if(views_, [&](const auto& each) { return contains(each->range, block.range); });
    if (view == views_.end()) return {};
    found.push_back(*view);
  }
  return found;
}

bool WatchedViews::have_current_files(const Views& views, bool may_block) {
  const std::set<std::shared_ptr<const View>> distinct(views.begin(), views.end());
  return !views.empty() &&
         std::ranges::all_of(distinct, [&](const auto& view) { return view->file->version.is_current(may_block); });
}

bool WatchedViews::recall(const Views& views, std::span<ViewBlock> blocks) {
  const std::lock_guard lock(mutex_);
  for (size_t i = 0; i < views.size(); ++i) {
    const auto known = views[i]->file->digests.find(views[i]->extent_of(blocks[i]));
    if (known == views[i]->file->digests.end()) return false;
    blocks[i].digest = known->second;
  }
  return true;
}

// Home's answer is news. So if it shows a later version, the file does not count as current again.
void WatchedViews::digest(std::span<ViewBlock> blocks, const std::function<void()>& ask_home) {
  constexpr size_t kMostOfFile = 65'536;
  const Views views = views_of(blocks);
  if (recall(views, blocks) && have_current_files(views, true)) return;
  ask_home();
  if (views_of(blocks) != views) return;  // Another thread has mapped something else there.
  const std::lock_guard lock(mutex_);
  for (size_t i = 0; i < views.size(); ++i)
    if (auto& digests = views[i]->file->digests; blocks[i].digest != wire::PageDigest() && digests.size() < kMostOfFile)
      digests[views[i]->extent_of(blocks[i])] = blocks[i].digest;
}

bool WatchedViews::are_current(std::span<const ViewBlock> blocks, bool may_block) {
  return have_current_files(views_of(blocks), may_block);
}

}  // namespace omig::host
