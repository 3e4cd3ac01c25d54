// SPDX-License-Identifier: Apache-2.0
// The files that a guest maps, and what home keeps of them for its return. Any thread may use this class.
#pragma once

#include <atomic>
#include <memory>
#include <mutex>
#include <set>
#include <tuple>

#include "homed/host/memory/copy_gaps.h"
#include "homed/host/memory/mapping_gate.h"
#include "homed/host/memory/segments.h"
#include "homed/host/store/files.h"

namespace omig::host {

// Returns when this file was created, or 0. That tells it from a removed one which has had its inode number.
u64 birth_of(int fd);

// What this node has of the files in an image. The two lists are in the image's order.
struct ArrivedFiles {
  std::vector<std::optional<FileId>> ids;
  std::vector<u64> births;
  Segments segments;
  CopyGaps gaps;
};

class GuestFiles {
 public:
  struct Pins {
    std::vector<image::Pin> list;
    u64 next_address = kPinsAddress;
  };

  explicit GuestFiles(const std::string& store) : catalogue_(store) {}

  // One of these two is called before any other thread knows the guest.
  void adopt(const image::Image& image, ArrivedFiles files);
  void inherit(const GuestFiles& parent, Pins pins);

  // Calls `use` with the catalogue locked.
  template <typename Use>
  auto with_catalogue(const Use& use) {
    const std::lock_guard lock(mutex_);
    return use(catalogue_);
  }

  MappingGate& gate() { return gate_; }

  Pins pins() const;
  void set_pins(std::vector<image::Pin> list);
  // Returns where home may map that many bytes aside, or nothing if there is no room.
  std::optional<u64> reserve_pin(u64 bytes);
  // `copy` and `birth` identify this node's copy of `file`. The pin's file index is filled in.
  void add_pin(image::Pin pin, const image::File& file, FileId copy, u64 birth, bool is_paged);
  // Returns true if touching the guest's memory may wait for home (paged_files.h). The event loop must not do so then.
  bool is_paging() const { return is_paging_; }
  // Returns where home maps these bytes of a paged file. This never waits for a thread that may be waiting for a page.
  std::optional<u64> paged_address(FileId file, u64 offset, u64 bytes) const;

  // Home no longer maps the pin at this address.
  void drop_pin(u64 address);
  // Threads may map the same descriptor at the same time, and the guest's kernel takes what stands at its number just
  // then. So all who hold a copy of it hold the same one. If nobody does, that is `paged` or else an empty memfd.
  std::shared_ptr<const Fd> copy_to_map(HomeFd fd, const struct stat& status, Fd paged);
  bool has_copy_to_map(HomeFd fd, const struct stat& status);
  // Makes such a memfd large enough for one more of them. Returns false if there is no memory.
  bool grow_copy(int copy, u64 bytes);

  // They do not change while the guest is here.
  const CopyGaps& gaps() const { return gaps_; }
  // They do not change once there is one.
  const Segments& segments() const { return has_segments_ ? segments_ : no_segments_; }
  // The guest has mapped `memory` in place of home's `fd`. Returns the file's index in the catalogue.
  i32 add_first_segment(const image::File& file, Fd memory, HomeFd fd);
  // Returns those whose file outlives the mapping.
  std::vector<image::File> named_segments() const;
  // Remembers a descriptor at home if it refers to a segment's file.
  void note_opened(HomeFd fd, const struct stat& status);
  void note_closed(HomeFd fd);
  std::vector<i32> segment_fds() const;

 private:
  void publish_paged_pins();

  MappingGate gate_;
  CopyGaps gaps_;
  Segments segments_;
  const Segments no_segments_{};
  std::atomic<bool> has_segments_ = false, is_paging_ = false;
  mutable std::mutex paged_mutex_;  // Protects paged_pins_.
  std::vector<std::pair<FileId, image::Pin>> paged_pins_;

  mutable std::mutex mutex_;  // Protects the following fields.
  FileCatalogue catalogue_;
  Pins pins_;
  std::set<i32> segment_fds_;
  std::set<i32> pinned_here_;  // add_pin() has made these entries of the catalogue, and reuses those without a pin.
  std::set<i32> spare_files_;
  std::map<i32, FileId> paged_files_;  // The keys of these two are indexes in the catalogue.
  std::map<i32, u64> births_;
  std::map<std::tuple<i32, dev_t, ino_t>, std::weak_ptr<const Fd>> copies_;
};

}  // namespace omig::host
