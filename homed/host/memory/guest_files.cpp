// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/guest_files.h"

#include <fcntl.h>

#include <algorithm>

namespace omig::host {

u64 birth_of(int fd) {
  struct statx status{};
  statx(fd, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_BTIME, &status);
  return static_cast<u64>(status.stx_btime.tv_sec) << 32 | status.stx_btime.tv_nsec;
}

void GuestFiles::adopt(const image::Image& image, ArrivedFiles files) {
  pins_.list = image.pins;
  for (const image::Pin& pin : image.pins)
    if (pin.aside()) pins_.next_address = std::max(pins_.next_address, pin.address + pin.bytes);
  for (size_t i = 0; i < image.files.size(); ++i)
    births_[catalogue_.adopt(image.files[i], files.ids[i])] = files.births[i];
  segments_ = std::move(files.segments);
  has_segments_ = !segments_.empty();
  gaps_ = std::move(files.gaps);
  segment_fds_.insert(image.segment_fds.begin(), image.segment_fds.end());
}

void GuestFiles::inherit(const GuestFiles& parent, Pins pins) {
  const std::lock_guard lock(parent.mutex_);
  catalogue_ = parent.catalogue_;
  paged_files_ = parent.paged_files_;
  births_ = parent.births_;
  gaps_ = parent.gaps_;
  pins_ = std::move(pins);
  publish_paged_pins();
}

GuestFiles::Pins GuestFiles::pins() const {
  const std::lock_guard lock(mutex_);
  return pins_;
}

void GuestFiles::set_pins(std::vector<image::Pin> list) {
  const std::lock_guard lock(mutex_);
  pins_.list = std::move(list);
  publish_paged_pins();
}

std::optional<u64> GuestFiles::reserve_pin(u64 bytes) {
  constexpr size_t kMostPins = 4096;
  const std::lock_guard lock(mutex_);
  const auto fits = [&] { return bytes <= kPinsAddress + kPinsBytes - pins_.next_address; };
  if (!fits()) {  // The addresses behind the last pin that is left are used again.
    pins_.next_address = kPinsAddress;
    for (const image::Pin& pin : pins_.list)
      if (pin.aside()) pins_.next_address = std::max(pins_.next_address, pin.address + pin.bytes);
  }
  if (pins_.list.size() >= kMostPins || !fits()) return std::nullopt;
  return std::exchange(pins_.next_address, pins_.next_address + bytes);
}

void GuestFiles::add_pin(image::Pin pin, const image::File& file, FileId copy, u64 birth, bool is_paged) {
  const std::lock_guard lock(mutex_);
  const image::File* const known = catalogue_.find(copy);  // Another thread may have mapped the same copy.
  if (known != nullptr) pin.file = static_cast<i32>(known - catalogue_.files().data());
  if (known != nullptr && births_.try_emplace(pin.file, birth).first->second == birth) {
    // Home may have given the inode to another file since.
    if (is_paged && spare_files_.contains(pin.file)) catalogue_.replace(pin.file, file, copy);
  } else if (!spare_files_.empty()) {
    catalogue_.replace(pin.file = *spare_files_.begin(), file, copy);
  } else {
    pinned_here_.insert(pin.file = catalogue_.adopt(file, copy));
  }
  births_[pin.file] = birth;
  spare_files_.erase(pin.file);
  pins_.list.push_back(pin);
  if (is_paged)
    paged_files_[pin.file] = copy;
  else
    paged_files_.erase(pin.file);
  publish_paged_pins();
}

// The mutex is held.
void GuestFiles::publish_paged_pins() {
  if (paged_files_.empty() && !is_paging_) return;
  const std::lock_guard lock(paged_mutex_);
  paged_pins_.clear();
  for (const image::Pin& pin : pins_.list)
    if (const auto paged = paged_files_.find(pin.file); paged != paged_files_.end())
      paged_pins_.emplace_back(paged->second, pin);
  is_paging_ = !paged_pins_.empty();
}

std::optional<u64> GuestFiles::paged_address(FileId file, u64 offset, u64 bytes) const {
  const std::lock_guard lock(paged_mutex_);
  for (const auto& [id, pin] : paged_pins_)
    if (id == file && pin.offset <= offset && offset + bytes <= pin.offset + pin.bytes)
      return pin.address + offset - pin.offset;
  return std::nullopt;
}

void GuestFiles::drop_pin(u64 address) {
  const std::lock_guard lock(mutex_);
  const auto pin = std::ranges::find(pins_.list, address, &image::Pin::address);
  if (pin == pins_.list.end()) return;
  const i32 file = pin->file;
  pins_.list.erase(pin);
  if (pinned_here_.contains(file) && std::ranges::count(pins_.list, file, &image::Pin::file) == 0)
    spare_files_.insert(file);
  publish_paged_pins();
}

std::shared_ptr<const Fd> GuestFiles::copy_to_map(HomeFd fd, const struct stat& status, Fd paged) {
  const std::lock_guard lock(mutex_);
  std::erase_if(copies_, [](const auto& each) { return each.second.expired(); });
  std::weak_ptr<const Fd>& known = copies_[{fd.value, status.st_dev, status.st_ino}];
  std::shared_ptr<const Fd> copy = known.lock();
  if (!copy) known = copy = std::make_shared<const Fd>(paged ? std::move(paged) : empty_copy(0));
  return copy;
}

bool GuestFiles::has_copy_to_map(HomeFd fd, const struct stat& status) {
  const std::lock_guard lock(mutex_);
  const auto known = copies_.find({fd.value, status.st_dev, status.st_ino});
  return known != copies_.end() && !known->second.expired();
}

bool GuestFiles::grow_copy(int copy, u64 bytes) {
  const std::lock_guard lock(mutex_);
  struct stat now{};
  return fstat(copy, &now) == 0 &&
         (static_cast<u64>(now.st_size) >= bytes || ftruncate(copy, static_cast<off_t>(bytes)) == 0);
}

i32 GuestFiles::add_first_segment(const image::File& file, Fd memory, HomeFd fd) {
  struct stat status{};
  fstat(memory.get(), &status);
  const std::lock_guard lock(mutex_);
  const i32 number = catalogue_.adopt(file, FileId{status.st_dev, status.st_ino});
  segments_[number] = std::move(memory);
  segment_fds_.insert(fd.value);
  has_segments_ = true;
  return number;
}

std::vector<image::File> GuestFiles::named_segments() const {
  const std::lock_guard lock(mutex_);
  std::vector<image::File> named;
  for (const auto& [number, memory] : segments_) {
    const image::File& file = catalogue_.files()[static_cast<size_t>(number)];
    if (file.segment == image::File::Segment::file) named.push_back(file);
  }
  return named;
}

void GuestFiles::note_opened(HomeFd fd, const struct stat& status) {
  const std::lock_guard lock(mutex_);
  const bool is_segment = std::ranges::any_of(catalogue_.files(), [&](const image::File& file) {
    return file.segment != image::File::Segment::no && file.home_device == status.st_dev &&
           file.home_inode == status.st_ino;
  });
  if (is_segment) segment_fds_.insert(fd.value);
}

void GuestFiles::note_closed(HomeFd fd) {
  const std::lock_guard lock(mutex_);
  segment_fds_.erase(fd.value);
}

std::vector<i32> GuestFiles::segment_fds() const {
  const std::lock_guard lock(mutex_);
  return {segment_fds_.begin(), segment_fds_.end()};
}

}  // namespace omig::host
