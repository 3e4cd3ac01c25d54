// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/guest_files.h"

#include <algorithm>

namespace omig::host {

void GuestFiles::adopt(const image::Image& image, std::span<const std::optional<FileId>> ids, Segments segments) {
  pins_.list = image.pins;
  for (const image::Pin& pin : image.pins)
    if (pin.aside()) pins_.next_address = std::max(pins_.next_address, pin.address + pin.bytes);
  for (size_t i = 0; i < image.files.size(); ++i) catalogue_.adopt(image.files[i], ids[i]);
  segments_ = std::move(segments);
  segment_fds_.insert(image.segment_fds.begin(), image.segment_fds.end());
}

void GuestFiles::inherit(const GuestFiles& parent, Pins pins) {
  const std::lock_guard lock(parent.mutex_);
  catalogue_ = parent.catalogue_;
  pins_ = std::move(pins);
}

GuestFiles::Pins GuestFiles::pins() const {
  const std::lock_guard lock(mutex_);
  return pins_;
}

void GuestFiles::set_pins(std::vector<image::Pin> list) {
  const std::lock_guard lock(mutex_);
  pins_.list = std::move(list);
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

void GuestFiles::add_pin(image::Pin pin, const image::File& file, FileId copy) {
  const std::lock_guard lock(mutex_);
  const image::File* const known = catalogue_.find(copy);  // Another thread may have mapped the same copy.
  if (known != nullptr) {
    pin.file = static_cast<i32>(known - catalogue_.files().data());
  } else if (!spare_files_.empty()) {
    catalogue_.replace(pin.file = *spare_files_.begin(), file, copy);
  } else {
    pinned_here_.insert(pin.file = catalogue_.adopt(file, copy));
  }
  spare_files_.erase(pin.file);
  pins_.list.push_back(pin);
}

void GuestFiles::drop_pin(u64 address) {
  const std::lock_guard lock(mutex_);
  const auto pin = std::ranges::find(pins_.list, address, &image::Pin::address);
  if (pin == pins_.list.end()) return;
  const i32 file = pin->file;
  pins_.list.erase(pin);
  if (pinned_here_.contains(file) && std::ranges::count(pins_.list, file, &image::Pin::file) == 0)
    spare_files_.insert(file);
}

std::shared_ptr<const Fd> GuestFiles::copy_to_map(HomeFd fd, const struct stat& status, u64 bytes) {
  const std::lock_guard lock(mutex_);
  std::erase_if(copies_, [](const auto& each) { return each.second.expired(); });
  std::weak_ptr<const Fd>& known = copies_[{fd.value, status.st_dev, status.st_ino}];
  std::shared_ptr<const Fd> copy = known.lock();
  if (!copy) known = copy = std::make_shared<const Fd>(empty_copy(bytes));
  struct stat now {};
  const bool fits = fstat(copy->get(), &now) == 0 &&
                    (static_cast<u64>(now.st_size) >= bytes || ftruncate(copy->get(), static_cast<off_t>(bytes)) == 0);
  return fits ? copy : nullptr;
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
