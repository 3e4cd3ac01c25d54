// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/free_memory.h"

#include "preload/engine/kernel_text.h"

namespace omig::engine {
namespace {

constexpr u64 kNoLimit = ~0ULL;

struct Room {
  u64 memory = 0, swap = 0;  // These are bytes.
};

u64 less(u64 from, u64 taken) { return from > taken ? from - taken : 0; }
void lower(u64* room, u64 most) { *room = most < *room ? most : *room; }

const char* behind_start(const char* line, const char* word) {
  for (; *word != 0; ++word, ++line)
    if (*line != *word) return nullptr;
  return line;
}

// A cgroup at the usual mount point of its hierarchy.
class Cgroup {
 public:
  Cgroup(const char* mount_point, const char* name)
      : root_(append(path_, 0, kMostBytes, mount_point)), length_(append(path_, root_, kMostBytes, name)) {
    if (length_ != root_ && path_[length_ - 1] == '\n') --length_;
  }

  // Returns false at the root.
  bool go_up() {
    if (length_ == root_) return false;
    do --length_;
    while (length_ > root_ && path_[length_] != '/');
    return true;
  }

  // Returns `otherwise` if the file is missing or says "max".
  u64 number(const char* file, u64 otherwise) {
    for_each_line(path_of(file), [&](const char* line) {
      if (*line != 'm') otherwise = number_at(line, 10);
      return false;
    });
    return otherwise;
  }

  template <typename... Fields>
  u64 sum_of_statistics(Fields... fields) {
    u64 bytes = 0;
    for_each_line(path_of("/memory.stat"), [&](const char* line) {
      bytes += (number_at(behind_start(line, fields), 10) + ...);
      return true;
    });
    return bytes;
  }

 private:
  static constexpr u64 kMostBytes = 540, kMostOfFileName = 40;

  const char* path_of(const char* file) {
    path_[append(path_, length_, sizeof path_ - 1, file)] = 0;
    return path_;
  }

  char path_[kMostBytes + kMostOfFileName] = {};
  u64 root_, length_;
};

// The kernel drops its caches before it kills a process. Version 1 does not tell how much of the kernel's own memory is
// such, so all of it counts. Its second limit is for memory and swap together.
void narrow_by_v1(Cgroup& group, Room* room) {
  constexpr u64 kLeastUnlimited = 1ULL << 62;
  const u64 limit = group.number("/memory.limit_in_bytes", kNoLimit);
  if (limit >= kLeastUnlimited) return;
  const u64 caches = group.sum_of_statistics("total_active_file ", "total_inactive_file ") +
                     group.number("/memory.kmem.usage_in_bytes", 0);
  lower(&room->memory, less(limit, less(group.number("/memory.usage_in_bytes", 0), caches)));
  const u64 both = less(group.number("/memory.memsw.limit_in_bytes", kNoLimit),
                        less(group.number("/memory.memsw.usage_in_bytes", 0), caches));
  lower(&room->memory, both);
  lower(&room->swap, both - room->memory);
}

void narrow_by_v2(Cgroup& group, Room* room) {
  if (const u64 limit = group.number("/memory.swap.max", kNoLimit); limit != kNoLimit)
    lower(&room->swap, less(limit, group.number("/memory.swap.current", 0)));
  if (const u64 limit = group.number("/memory.max", kNoLimit); limit != kNoLimit)
    lower(&room->memory,
          less(limit, less(group.number("/memory.current", 0),
                           group.sum_of_statistics("active_file ", "inactive_file ", "slab_reclaimable "))));
}

void narrow_by_cgroups(Room* room) {
  for_each_line("/proc/thread-self/cgroup", [&](const char* line) {
    const char *const v2 = behind_start(line, "0::"), *const v1 = behind(line, ":memory:");
    if (v1 == nullptr && v2 == nullptr) return true;
    Cgroup group(v2 != nullptr ? "/sys/fs/cgroup" : "/sys/fs/cgroup/memory", v2 != nullptr ? v2 : v1);
    do (v2 != nullptr ? narrow_by_v2 : narrow_by_v1)(group, room);
    while (group.go_up());
    return true;
  });
}

}  // namespace

long free_memory_kib(Within within) {
  Room room;
  for_each_line("/proc/meminfo", [&](const char* line) {
    room.memory += number_at(behind(line, "MemAvailable:"), 10) << 10;
    room.swap += number_at(behind(line, "SwapFree:"), 10) << 10;
    return true;
  });
  if (room.memory == 0 && room.swap == 0) return -ENOSYS;
  if (within == Within::cgroups) narrow_by_cgroups(&room);
  return static_cast<long>((room.memory + room.swap) >> 10);
}

}  // namespace omig::engine
