// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/held_files.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/process/guest.h"
#include "homed/host/process/home_room.h"
#include "lib/image/layout.h"
#include "lib/os/proc.h"

namespace omig::host {

void HeldFiles::adopt() {
  for (const image::Vma& vma : guest_.home_memory.vmas)
    if (vma.kind == image::VmaKind::file && (vma.flags & image::kSegment) == 0)
      original_.push_back({vma.start, vma.bytes(), vma.file});
}

void HeldFiles::inherit(const HeldFiles& parent) {
  {
    const std::lock_guard lock(parent.mutex_);
    released_ = parent.released_;
  }
  update_home_layout();
  adopt();
  has_had_image_ = parent.has_had_image_.load();
  is_urgent_ = parent.is_urgent();
  stamp_ = parent.stamp_.load();
}

void HeldFiles::note_mapping(FileId id, std::weak_ptr<const Fd> copy) {
  const std::lock_guard lock(mutex_);
  std::erase_if(coming_, [](const auto& each) { return each.second.expired(); });
  coming_.emplace(id, std::move(copy));
  stamp_ = 0;
}

// An unmapping changes the size of the private writable mappings or that of the others, unless a like mapping takes its
// place. The former changes all the time, and matters only while a file has no other mapping.
u64 HeldFiles::read_stamp() const {
  constexpr size_t kDataField = 5;
  const std::string text = read_kernel_file(proc_file(guest_.lead(), "statm")).value_or("");
  const std::vector<std::string_view> fields = split_at(text, ' ');
  if (fields.size() <= kDataField) return 0;
  const u64 data = leading_integer<u64>(fields[kDataField]);
  return (leading_integer<u64>(fields[0]) - data) << 32 | static_cast<u32>(data);
}

bool HeldFiles::may_have_unmapped() const {
  const u64 stamp = stamp_;
  return stamp == 0 || (stamp ^ read_stamp()) >> (has_file_as_data_ || is_urgent_ ? 0 : 32) != 0;
}

// Returns a flag for each file of the catalogue, or none if the guest has ended. `is_final` is cleared if a file may
// fall out of use without another munmap.
std::vector<bool> HeldFiles::files_in_use(bool* is_final) {
  std::erase_if(coming_, [](const auto& each) { return each.second.expired(); });
  const std::vector<MapsLine> lines = read_maps(guest_.lead());
  if (lines.empty()) return {};
  return guest_.files.with_catalogue([&](const FileCatalogue& catalogue) {
    std::vector<bool> in_use(catalogue.files().size());
    const auto mark = [&](FileId id) {
      const image::File* const file = catalogue.find(id);
      if (file == nullptr || in_use[static_cast<size_t>(file - catalogue.files().data())]) return false;
      in_use[static_cast<size_t>(file - catalogue.files().data())] = true;
      return true;
    };
    const auto is_data = [](const MapsLine& line) { return (line.prot & PROT_WRITE) != 0 && !line.shared; };
    bool has_file_as_data = false;
    for (const bool data : {false, true})
      for (const MapsLine& line : lines)
        if (is_data(line) == data && mark({line.device, line.inode})) has_file_as_data = data;
    has_file_as_data_ = has_file_as_data;
    for (const auto& [id, copy] : coming_)
      if (mark(id)) *is_final = false;
    return in_use;
  });
}

// It looks twice, for the reason that release_by() gives.
std::optional<std::set<FileId>> HeldFiles::mapped_files() {
  const std::lock_guard lock(mutex_);
  std::set<FileId> ids;
  for (const auto& [id, copy] : coming_)
    if (!copy.expired()) ids.insert(id);
  for (int look = 0; look < 2; ++look) {
    const std::vector<MapsLine> lines = read_maps(guest_.lead());
    if (lines.empty()) return std::nullopt;
    for (const MapsLine& line : lines) ids.emplace(line.device, line.inode);
  }
  return ids;
}

// The mutex is held. A checkpoint at home needs its mappings, and changes them.
void HeldFiles::release_by(const std::function<bool(const Held&)>& unmap) {
  const u64 stamp = read_stamp();
  bool is_final = true;
  std::vector<Held> unused;
  if (!has_had_image_ && protection_interval(guest_).count() == 0) {
    unused = original_;
    for (const image::Pin& pin : guest_.files.pins().list)
      if (pin.aside()) unused.push_back({pin.address, pin.bytes, pin.file});
  }
  // The list is read in pieces, and misses a mapping that mremap moves meanwhile. So a second look must agree.
  for (int look = 0; look < 2 && !unused.empty(); ++look) {
    const std::vector<bool> in_use = files_in_use(&is_final);
    std::erase_if(unused, [&](const Held& held) {
      return static_cast<size_t>(held.file) >= in_use.size() || in_use[static_cast<size_t>(held.file)];
    });
  }
  for (const Held& held : unused) {
    if (!unmap(held)) return;
    if (std::erase_if(original_, [&](const Held& each) { return each.address == held.address; }) == 0)
      guest_.files.drop_pin(held.address);
    else
      released_.push_back(held);
  }
  stamp_ = is_final && unconfirmed_.empty() ? stamp : 0;
}

// What is in the outbox also comes before the calls of other threads, which find nothing left to release.
void HeldFiles::release(Deputy& home) {
  if (guest_.can_post()) return release_in_background();
  std::vector<Held> unused;
  {
    const std::lock_guard lock(mutex_);
    unused.swap(unconfirmed_);
    release_by([&](const Held& held) {
      unused.push_back(held);
      return true;
    });
  }
  if (unused.empty()) return;
  for (const Held& held : std::span(unused).subspan(1)) home.post(SYS_munmap, {held.address, held.bytes});
  home.call(SYS_munmap, {unused.front().address, unused.front().bytes});
}

void HeldFiles::release_in_background() {
  const std::lock_guard lock(mutex_);
  unconfirmed_.clear();  // The deputy has had a whole interval for these.
  release_by([&](const Held& held) {
    // The outbox keeps it behind the making of the pin, and before the next call that could tell.
    if (guest_.deputy.can(wire::kAbleToPost))
      return guest_.cache.outbox.post({SYS_munmap, {held.address, held.bytes}}) != 0;
    const wire::Call call{.nr = SYS_munmap, .args = {held.address, held.bytes}};
    if (!guest_.signal_port->link().update_home(wire::Type::call, bytes_of(call))) return false;
    unconfirmed_.push_back(held);
    return true;
  });
}

// The guest may have mapped the same file at the same place again.
void HeldFiles::update_home_layout() {
  const std::lock_guard lock(mutex_);
  for (const Held& held : std::exchange(released_, {}))
    image::forget_backing(&guest_.home_memory.vmas, held.address, held.address + held.bytes);
}

// Libraries stay mapped, so a program that loads many is told apart by its list of mappings, which grows.
// That list is long then, and is not read for a burst that is still far from being worth a move.
bool HeldFiles::count_fetch(u64 bytes, std::chrono::nanoseconds took) {
  constexpr u64 kWorthOfRoundTrips = 64U << 10;
  constexpr u64 kLeastCostOfMove = 32U << 20;
  constexpr u64 kFirstCounted = 8, kMappingsPerLine = 4;
  const std::lock_guard lock(mutex_);
  const auto now = SteadyClock::now();
  if (now - burst_.since > 3 * (burst_.waited + took) + milliseconds(50)) burst_ = {.since = now - took};
  burst_.waited += took;
  if (++burst_.mappings <= kFirstCounted) return false;
  burst_.bytes += std::max(bytes, kWorthOfRoundTrips);
  if (burst_.lines_before == 0 && burst_.bytes >= kLeastCostOfMove / 2) {
    burst_.lines_before = read_maps(guest_.lead()).size();
    burst_.mappings_before = burst_.mappings;
  }
  if (burst_.bytes < kLeastCostOfMove || burst_.mappings < burst_.mappings_before + kMappingsPerLine ||
      burst_.bytes < kLeastCostOfMove + rss_bytes(guest_.lead()))
    return false;
  const Burst ended = std::exchange(burst_, {});
  return read_maps(guest_.lead()).size() <
         ended.lines_before + (ended.mappings - ended.mappings_before) / kMappingsPerLine;
}

}  // namespace omig::host
