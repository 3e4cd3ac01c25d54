// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/jvm_counters.h"

#include <sys/mman.h>
#include <unistd.h>

#include "homed/host/process/guest.h"

namespace omig::host {
namespace {

// Returns nothing unless they begin with HotSpot's magic number.
std::vector<u64> read_counters(const Guest& guest, const image::Vma& view) {
  constexpr u32 kMagic = 0xc0c0feca;
  const auto segment = guest.files.segments().find(view.file);
  if (segment == guest.files.segments().end() || view.bytes() > JvmCounters::kMostBytes) return {};
  std::vector<u64> words(view.bytes() / sizeof(u64));
  const bool is_whole =
      pread(segment->second.get(), words.data(), view.bytes(), 0) == static_cast<ssize_t>(view.bytes());
  return is_whole && static_cast<u32>(words.front()) == kMagic ? words : std::vector<u64>();
}

}  // namespace

void JvmCounters::adopt(const Guest& guest, const image::Image& image) {
  for (const image::Vma& view : image.home_vmas) {
    if (!is_writable_view(view) || (view.prot & PROT_WRITE) == 0 || view.offset != 0 ||
        view.kind != image::VmaKind::file ||
        image.files[static_cast<size_t>(view.file)].segment != image::File::Segment::file)
      continue;
    view_ = view;
    sent_ = read_counters(guest, view);
  }
}

void JvmCounters::note_mapped(const image::Vma& view, std::vector<u64> words) {
  view_ = view;
  sent_ = std::move(words);
  is_view_new_ = true;
}

void JvmCounters::update_home_layout(std::vector<image::Vma>* at_home) {
  if (std::exchange(is_view_new_, false))
    at_home->insert(std::ranges::upper_bound(*at_home, view_.start, {}, &image::Vma::start), view_);
}

void JvmCounters::send_changes(Guest& guest) {
  constexpr size_t kMostWords = 512;
  const std::vector<u64> now = sent_.empty() ? sent_ : read_counters(guest, view_);
  for (size_t at = 0; at < now.size();) {
    std::vector<u64> frame{view_.start + at * sizeof(u64)};
    for (; at < now.size() && now[at] != sent_[at] && frame.size() < kMostWords; ++at) frame.push_back(now[at]);
    if (frame.size() == 1) {
      ++at;
      continue;
    }
    guest.home_memory.segments_as_came.erase(view_.file);  // Home no longer has what came.
    const std::span bytes(reinterpret_cast<const u8*>(frame.data()), frame.size() * sizeof(u64));
    if (!guest.signal_port->link().update_home(wire::Type::write_memory, bytes)) return;
  }
  if (!now.empty()) sent_ = now;
}

}  // namespace omig::host
