// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/remote_memory.h"

#include <fmt/format.h>

#include <algorithm>
#include <csignal>
#include <utility>

#include "homed/process/named_files.h"

namespace omig::host {
namespace {

constexpr int kShareOfAccesses = 2;

}  // namespace

void RemoteMemory::adopt(const image::Image& image, bool has_slots) {
  filter_ = SharingFilter(image.vmas, has_slots);
  const auto is_in_the_way = [](const image::Vma& vma) {
    return touches_remote_slots(vma) && (vma.flags & image::kRemote) == 0;
  };
  is_on_ = filter_.is_full();
  has_slots_ = !filter_.is_empty() && std::ranges::none_of(image.home_vmas, is_in_the_way);
  bus_action_ = image.header.actions[SIGBUS - 1];
  for (const image::Vma& vma : image.vmas)
    if ((vma.flags & image::kRemote) != 0)
      views_.push_back({vma.start, vma.end, (vma.flags & image::kDontFork) == 0,
                        image.files[static_cast<size_t>(vma.file)].path, vma.start - vma.offset});
}

void RemoteMemory::inherit(const RemoteMemory& parent) {
  const std::lock_guard lock(parent.mutex_);
  filter_ = parent.filter_;
  has_slots_ = parent.has_slots_;
  is_on_ = parent.is_on();
  is_inherited_ = true;
  bus_action_ = parent.bus_action_;
  std::ranges::copy_if(parent.views_, std::back_inserter(views_), &View::is_inherited);
}

bool RemoteMemory::is_empty() const {
  const std::lock_guard lock(mutex_);
  return views_.empty();
}

std::vector<RemoteMemory::Extent> RemoteMemory::parts_of(u64 address, u64 bytes) const {
  std::vector<Extent> parts;
  if (!is_on() || bytes == 0) return parts;
  const u64 end = address + std::min(bytes, ~address);
  const std::lock_guard lock(mutex_);
  for (auto view = std::ranges::upper_bound(views_, address, {}, &View::end); view != views_.end() && view->start < end;
       ++view) {
    if (parts.empty() || parts.back().end != view->start) parts.push_back({std::max(view->start, address)});
    parts.back().end = std::min(view->end, end);
  }
  return parts;
}

bool RemoteMemory::covers(u64 address, u64 bytes) const {
  const std::vector<Extent> parts = parts_of(address, bytes);
  return parts.size() == 1 && parts.front().end - parts.front().start == bytes;
}

u64 RemoteMemory::alike_bytes(u64 address, u64 bytes) const {
  const std::vector<Extent> parts = parts_of(address, bytes);
  if (parts.empty()) return bytes;
  return (parts.front().start == address ? parts.front().end : parts.front().start) - address;
}

std::string RemoteMemory::path_at(u64 address) const {
  const std::lock_guard lock(mutex_);
  const auto view = std::ranges::upper_bound(views_, address, {}, &View::end);
  return view != views_.end() ? view->path : "";
}

std::optional<RemoteMemory::Extent> RemoteMemory::segment_at(u64 address) const {
  const auto is_part = [&](const View& view) { return view.origin == address && view.path.starts_with("/SYSV"); };
  const std::lock_guard lock(mutex_);
  if (std::ranges::count_if(views_, is_part) != 1) return std::nullopt;
  const View& view = *std::ranges::find_if(views_, is_part);
  return Extent{view.start, view.end};
}

std::optional<u64> RemoteMemory::free_slot() const {
  for (u64 slot = kRemoteSlotsStart; has_slots_ && slot < kRemoteSlotsEnd; slot += kRemoteSlotBytes)
    if (!touches(slot, kRemoteSlotBytes)) return slot;
  return std::nullopt;
}

void RemoteMemory::add(Extent extent, std::string path, u64 offset) {
  const std::lock_guard lock(mutex_);
  is_on_ = true;
  views_.insert(std::ranges::upper_bound(views_, extent.start, {}, &View::start),
                {extent.start, extent.end, true, std::move(path), extent.start - offset});
}

void RemoteMemory::update_slots(std::span<const image::Vma> here, std::vector<image::Vma>* at_home) const {
  const auto is_in_slot = [](const image::Vma& vma) {
    return touches_remote_slots(vma) && (vma.flags & image::kRemote) != 0;
  };
  if (!has_slots_ || std::ranges::none_of(here, is_in_slot)) return;
  std::erase_if(*at_home, is_in_slot);
  std::ranges::copy_if(here, std::back_inserter(*at_home), is_in_slot);
  std::ranges::sort(*at_home, {}, &image::Vma::start);
}

void RemoteMemory::remove(Extent extent) {
  const std::lock_guard lock(mutex_);
  std::vector<View> left;
  for (const View& view : views_) {
    if (view.start < extent.start)
      left.push_back({view.start, std::min(view.end, extent.start), view.is_inherited, view.path, view.origin});
    if (view.end > extent.end)
      left.push_back({std::max(view.start, extent.end), view.end, view.is_inherited, view.path, view.origin});
  }
  views_ = std::move(left);
}

wire::KernelSigaction RemoteMemory::bus_action() const {
  const std::lock_guard lock(mutex_);
  return bus_action_;
}

void RemoteMemory::set_bus_action(const wire::KernelSigaction& action) {
  const std::lock_guard lock(mutex_);
  bus_action_ = action;
}

// A guest may spend half of its time on accesses. The count keeps one stall of the network from sending it home.
std::optional<std::string> RemoteMemory::count_access(u64 address, Clock::time_point began) {
  constexpr std::chrono::milliseconds kMostExcess{150};
  constexpr u64 kLeastAccesses = 200;
  std::unique_lock lock(mutex_);
  const Clock::time_point now = Clock::now();
  burst_.excess -= (now - burst_.last) / kShareOfAccesses;
  if (burst_.excess + (now - began) / kShareOfAccesses <= Clock::duration()) burst_ = {.since = began};
  burst_.excess = std::min<Clock::duration>(burst_.excess + (now - began), 2 * kMostExcess);
  burst_.last = now;
  since_yield_.waited += now - began;
  ++since_yield_.accesses;
  if (++burst_.accesses < kLeastAccesses || burst_.excess < kMostExcess) return std::nullopt;
  const Burst ended = std::exchange(burst_, {});
  lock.unlock();
  const double rate = static_cast<double>(ended.accesses) / std::chrono::duration<double>(now - ended.since).count();
  return fmt::format("it used shared memory {:.0f} times a second: {}", rate, end_of_path(path_at(address)));
}

void RemoteMemory::note_yield() {
  constexpr u64 kMostInOnePoll = 32;
  const std::lock_guard lock(mutex_);
  const auto poll = std::exchange(since_yield_, {});
  if (poll.accesses > kMostInOnePoll) return;
  // The guest has earned an allowance meanwhile, which is not for its other accesses.
  burst_.excess -= poll.waited - poll.waited / kShareOfAccesses;
  burst_.accesses -= std::min(burst_.accesses, poll.accesses);
}

bool has_thread_state_in_remote_memory(const image::Image& image) {
  RemoteMemory remote;
  remote.adopt(image, false);
  return std::ranges::any_of(image.threads, [&](const image::Thread& thread) {
    return remote.touches(thread.regs.rsp - 1, 1) || remote.touches(thread.altstack_sp, thread.altstack_bytes) ||
           remote.touches(thread.clear_child_tid, 1) || remote.touches(thread.robust_list, 1) ||
           remote.touches(thread.rseq, 1);
  });
}

}  // namespace omig::host
