// SPDX-License-Identifier: Apache-2.0
// What follows from the deputy's description of a descriptor.
#pragma once

#include <fcntl.h>
#include <linux/magic.h>
#include <sys/resource.h>
#include <sys/stat.h>

#include <algorithm>
#include <array>
#include <bit>

#include "lib/os/settled.h"
#include "lib/wire/describe.h"

namespace omig::host {

struct Described : wire::Description {
  struct stat stat() const {
    return std::bit_cast<struct stat>(status);
  }

  // Reading it has no effect and does not depend on the size of the read, unlike in /proc, /sys or FUSE.
  bool is_plain_file() const {
    constexpr std::array<u64, 6> kOthers{TMPFS_MAGIC,       RAMFS_MAGIC,     SQUASHFS_MAGIC,
                                         ISOFS_SUPER_MAGIC, NFS_SUPER_MAGIC, EROFS_SUPER_MAGIC_V1};
    return S_ISREG(stat().st_mode) && (is_on_disk() || std::ranges::find(kOthers, fs_type) != kOthers.end());
  }

  // Any change of its bytes will change its ctime.
  bool is_settled() const { return is_on_disk() && !has_just_changed(stat(), now_s); }

  bool is_same_version(const Described& other) const {
    const struct stat ours = stat();
    struct stat theirs = other.stat();
    theirs.st_atim = ours.st_atim;
    theirs.st_blocks = ours.st_blocks;
    return std::ranges::equal(status, std::bit_cast<std::array<u64, std::size(wire::Description().status)>>(theirs));
  }

  // Returns how many bytes can be written to it without a failure that could be foreseen.
  u64 write_credit() const {
    constexpr u64 kReserve = 256 << 20;
    constexpr u64 kMost = 64 << 20;
    const bool is_plain = S_ISREG(stat().st_mode) && (is_on_disk() || fs_type == TMPFS_MAGIC) &&
                          (open_flags & (O_SYNC | O_DIRECT)) == 0 && size_limit == RLIM_INFINITY;
    return is_plain && free_bytes > kReserve ? std::min((free_bytes - kReserve) / 16, kMost) : 0;
  }

  bool is_pipe() const { return S_ISFIFO(stat().st_mode); }
  // Returns how many bytes a pipe takes without blocking. One with O_DIRECT keeps the bounds of each write.
  u64 pipe_credit() const { return (open_flags & (O_NONBLOCK | O_DIRECT)) == 0 ? free_bytes : 0; }

  bool is_on_disk() const {
    constexpr std::array<u64, 5> kTypes{EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC, F2FS_SUPER_MAGIC,
                                        OVERLAYFS_SUPER_MAGIC};
    return std::ranges::find(kTypes, fs_type) != kTypes.end();
  }
};
static_assert(sizeof(Described) == sizeof(wire::Description));

}  // namespace omig::host
