// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/disk_layout.h"

#include <fcntl.h>
#include <sys/mman.h>

#include "homed/host/memory/page_map.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

u64 bytes_in_categories(const Fd& pagemap, const image::Vma& vma, u64 categories) {
  u64 bytes = 0;
  abi::PmScanArg scan{};
  scan.category_anyof_mask = scan.return_mask = categories;
  walk(pagemap, {vma.start, vma.end}, scan, [&](Range pages, u64 /*categories*/) {
    bytes += boost::icl::length(pages);
    return true;
  });
  return bytes;
}

// A recovery reads a file's holes too, and brings back neither advice nor guard regions.
bool suits_a_file(const Fd& pagemap, const image::Vma& vma) {
  constexpr u64 kLeastBytes = 4 << 20, kSparsest = 16;
  return vma.kind == image::VmaKind::anonymous && vma.flags == 0 && vma.prot == (PROT_READ | PROT_WRITE) &&
         vma.bytes() >= kLeastBytes &&
         bytes_in_categories(pagemap, vma, abi::kPageIsPresent | abi::kPageIsSwapped) >= vma.bytes() / kSparsest &&
         bytes_in_categories(pagemap, vma, abi::kPageIsGuard) == 0;
}

}  // namespace

DiskLayout::DiskLayout(pid_t pid, std::span<const image::Vma> guest) {
  const Fd pagemap(open(proc_file(pid, "pagemap").c_str(), O_RDONLY | O_CLOEXEC));
  for (const image::Vma& vma : guest) (suits_a_file(pagemap, vma) ? on_disk_ : in_memory_) += Range(vma.start, vma.end);
}

std::vector<image::Vma> DiskLayout::before(std::vector<image::Vma> home, const Ranges& tracked) const {
  for (image::Vma& vma : home) {
    const Range range(vma.start, vma.end);
    if (vma.kind != image::VmaKind::anonymous || !boost::icl::intersects(on_disk_, range)) continue;
    const bool stays = (vma.flags & image::kOnDisk) != 0 && boost::icl::contains(tracked, range) &&
                       !boost::icl::intersects(in_memory_, range);
    vma.flags = stays ? image::kExtensible : image::kFileAtHome;
  }
  return home;
}

std::vector<image::Vma> DiskLayout::after(std::vector<image::Vma> result) const {
  for (image::Vma& vma : result)
    if (has(vma.start)) vma.flags = image::kFileAtHome | image::kOnDisk;
  return result;
}

}  // namespace omig::host
