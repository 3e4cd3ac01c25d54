// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/local_pages.h"

#include <fcntl.h>
#include <linux/userfaultfd.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "lib/os/error_text.h"

namespace omig::host {
namespace {

off_t offset_of(const LocalPages::View& view, u64 address) {
  return static_cast<off_t>(view.offset + address - view.range.lower());
}

uffdio_range as_uffd(Range range) { return {range.lower(), range.upper() - range.lower()}; }

}  // namespace

Expected<LocalPages> LocalPages::arm(Fd userfaultfd, std::vector<View> views) {
  uffdio_api api{.api = UFFD_API, .features = UFFD_FEATURE_SIGBUS | UFFD_FEATURE_WP_HUGETLBFS_SHMEM};
  LocalPages pages;
  pages.userfaultfd_ = std::move(userfaultfd);
  bool is_armed = ioctl(pages.userfaultfd_.get(), UFFDIO_API, &api) == 0;
  for (View& view : views) is_armed = is_armed && pages.add_view(std::move(view));
  if (!is_armed)
    return failure(ErrorCode::unfit_for_program,
                   "the target cannot borrow shared memory, which takes userfaultfd: " + error_text());
  return pages;
}

bool LocalPages::add_view(View view) {
  const u64 mode = UFFDIO_REGISTER_MODE_MISSING | UFFDIO_REGISTER_MODE_WP;
  uffdio_register whole{as_uffd(view.range), mode | (view.hides_pages ? UFFDIO_REGISTER_MODE_MINOR : 0)};
  if (!view.memory || ioctl(userfaultfd_.get(), UFFDIO_REGISTER, &whole) != 0) return false;
  views_.push_back(std::move(view));
  return true;
}

void LocalPages::disarm() {
  for (const Range& range : views()) remove_view(range);
  userfaultfd_.reset();
}

std::vector<Range> LocalPages::views() const {
  std::vector<Range> ranges;
  ranges.reserve(views_.size());
  for (const View& view : views_) ranges.push_back(view.range);
  return ranges;
}

Range LocalPages::range_of(u64 address) const {
  const View* const view = view_of(address);
  return view != nullptr ? view->range : Range();
}

void LocalPages::remove_view(Range range) {
  std::erase_if(views_, [&](const View& view) { return view.range == range && ftruncate(view.memory.get(), 0) == 0; });
}

const LocalPages::View* LocalPages::view_of(u64 address) const {
  const auto found = std::ranges::find_if(views_, [&](const View& each) { return contains(each.range, address); });
  return found == views_.end() ? nullptr : &*found;
}

bool LocalPages::install(u64 address, std::span<const u8> bytes) {
  const auto view = std::ranges::find_if(views_, [&](const View& each) { return contains(each.range, address); });
  if (view == views_.end()) return false;
  const off_t end = offset_of(*view, view->range.upper());
  if (view->is_empty && lseek(view->memory.get(), 0, SEEK_END) < end && ftruncate(view->memory.get(), end) != 0)
    return false;
  view->is_empty = false;
  for (u64 step = bytes.size(); !bytes.empty();) {
    uffdio_copy copy{address, reinterpret_cast<u64>(bytes.data()), std::min(step, bytes.size()), UFFDIO_COPY_MODE_WP};
    if (ioctl(userfaultfd_.get(), UFFDIO_COPY, &copy) != 0 && errno != EAGAIN) {
      // One copy must lie in one of the kernel's mappings, which mprotect may have split.
      if (errno != ENOENT || std::exchange(step, kPageSize) == kPageSize) return false;
    }
    const auto done = static_cast<u64>(std::max<i64>(copy.copy, 0));
    address += done;
    bytes = bytes.subspan(done);
  }
  return true;
}

bool LocalPages::remap(Range range) {
  constexpr u64 kWriteProtected = 2;  // UFFDIO_CONTINUE_MODE_WP
  uffdio_continue again{as_uffd(range), kWriteProtected};
  if (ioctl(userfaultfd_.get(), UFFDIO_CONTINUE, &again) == 0) return true;
  if (errno == EINVAL) can_remap_ = false;
  return false;
}

bool LocalPages::protect(Range range, bool is_protected) {
  uffdio_writeprotect change{as_uffd(range), is_protected ? UFFDIO_WRITEPROTECT_MODE_WP : 0};
  return ioctl(userfaultfd_.get(), UFFDIO_WRITEPROTECT, &change) == 0;
}

bool LocalPages::read(u64 address, std::span<u8> bytes) const {
  const View* const view = view_of(address);
  return view != nullptr &&
         pread(view->memory.get(), bytes.data(), bytes.size(), offset_of(*view, address)) == std::ssize(bytes);
}

bool LocalPages::drop(Range range) {
  const View* const view = view_of(range.lower());
  return view != nullptr && fallocate(view->memory.get(), FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE,
                                      offset_of(*view, range.lower()), static_cast<off_t>(length(range))) == 0;
}

void LocalPages::drop_all(const std::set<u64>& except) {
  for (View& view : views_)
    if (!except.contains(view.range.lower())) view.is_empty = view.is_empty || ftruncate(view.memory.get(), 0) == 0;
}

}  // namespace omig::host
