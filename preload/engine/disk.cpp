// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/disk.h"

#include "lib/image/disk_checkpoint.h"
#include "preload/engine/free_memory.h"
#include "preload/engine/kernel_text.h"

namespace omig::engine {
namespace {

constexpr u64 kCloseOnExec = 02000000, kReadWrite = 3;

// What cannot be asked counts as room.
bool has_memory_for(u64 bytes, Within within = Within::cgroups) {
  const long free_kib = free_memory_kib(within);
  return free_kib < 0 || bytes >> 10 < static_cast<u64>(free_kib);
}

long check_disk(u64 bytes) {
  constexpr u64 kTmpfs = 0x01021994, kRamfs = 0x858458f6;
  struct {
    u64 type, block_bytes, blocks, free, available;
    u64 rest[10];
  } disk{};
  if (const long ret = sys(__NR_statfs, addr(kCheckpointDirectory), addr(&disk)); ret != 0) return ret;
  return disk.type == kTmpfs || disk.type == kRamfs || disk.available * disk.block_bytes < bytes ? -ENOSPC : 0;
}

struct Extent {
  u64 start = 0, end = 0;
};

// A mapping that has grown between checkpoints has several files, and must become one mapping again.
bool find_first_on_disk(Extent* found) {
  *found = {};
  return for_each_line("/proc/thread-self/maps", [&](const char* line) {
    const char* const rest = behind(line, kCheckpointName);
    if (rest == nullptr || behind(rest, " (deleted)") == nullptr) return found->end == 0;
    const u64 start = number_at(line, 16);
    if (found->end != 0 && found->end != start) return false;
    *found = {found->end == 0 ? start : found->start, number_at(behind(line, "-"), 16)};
    return true;
  });
}

// Zeros are not stored, so that pages which the program has never used take no memory.
bool load_extent(Extent extent) {
  constexpr u64 kPrivateAnonymous = 0x22, kNoReserve = 0x4000, kMoveToFixed = 3;
  const u64 bytes = extent.end - extent.start;
  long copy = sys(__NR_mmap, 0, bytes, kReadWrite, kPrivateAnonymous, ~0ULL);
  if (failed(copy)) copy = sys(__NR_mmap, 0, bytes, kReadWrite, kPrivateAnonymous | kNoReserve, ~0ULL);
  if (failed(copy)) return false;
  const auto* const from = reinterpret_cast<const u64*>(extent.start);
  for (u64 i = 0; i < bytes / sizeof(u64); ++i)
    if (from[i] != 0) reinterpret_cast<u64*>(copy)[i] = from[i];
  if (!failed(sys(__NR_mremap, copy, bytes, bytes, kMoveToFixed, extent.start))) return true;
  sys(__NR_munmap, copy, bytes);
  return false;
}

bool is_on_disk() { return is_protected() && __atomic_load_n(&anchor().parked_bytes, __ATOMIC_ACQUIRE) != 0; }

u64 caught_signals() {
  u64 caught = 0;
  for (int signal = 1; signal <= 64; ++signal) {
    wire::KernelSigaction action{};
    sys(__NR_rt_sigaction, signal, 0, addr(&action), 8);
    if (action.handler > kIgnore) caught |= bit(signal);
  }
  return caught;
}

}  // namespace

long create_checkpoint_file() {
  constexpr u64 kCreateNew = 0302;  // O_RDWR | O_CREAT | O_EXCL
  u64 unique = 0;
  sys(__NR_getrandom, addr(&unique), sizeof unique, 0);
  char path[sizeof kCheckpointDirectory + sizeof kCheckpointName + 20];
  const u64 at = append(path, append(path, 0, sizeof path, kCheckpointDirectory), sizeof path, kCheckpointName);
  path[append_number(path, at, unique)] = 0;
  const long fd = sys(__NR_open, addr(path), kCreateNew | kCloseOnExec, 0600);
  const long removed = fd >= 0 ? sys(__NR_unlink, addr(path)) : 0;
  if (removed != 0) sys(__NR_close, fd);  // Only a deleted file is known for a checkpoint.
  return removed != 0 ? removed : fd;
}

// A checkpoint is there twice while it arrives, and other programs' checkpoints may arrive at the same time.
long begin_stage(u64 resident_bytes) {
  drop_stage();
  if (!is_protected() || (!is_on_disk() && has_memory_for(4 * resident_bytes))) return 0;
  const u64 stored = anchor().parked_bytes < resident_bytes ? anchor().parked_bytes : resident_bytes;
  long ret = check_disk(2 * resident_bytes - stored);
  if (ret == 0) ret = open_stage(StagePlace::disk);
  if (ret != 0) return has_memory_for(2 * resident_bytes) ? 0 : ret;
  anchor().parked_bytes = resident_bytes;
  return 1;
}

long map_on_disk(u64 address, u64 bytes) {
  constexpr u64 kFileSize = 1, kSharedFixed = 0x11;
  const RaisedLimit file_size(kFileSize, bytes);
  const RoomForOurs room;
  if (!is_on_disk() || !file_size.enough()) return -ENOSPC;
  const long fd = create_checkpoint_file();
  if (fd < 0) return fd;
  long ret = sys(__NR_ftruncate, fd, bytes);
  if (ret == 0) ret = sys(__NR_mmap, address, bytes, kReadWrite, kSharedFixed, fd, 0);
  sys(__NR_close, fd);
  return failed(ret) ? ret : 0;
}

bool load_from_disk() {
  if (!is_on_disk()) return true;
  Extent next;
  // A program may fill its cgroup, and would then wait for ever for room to spare.
  if (!find_first_on_disk(&next) || (next.end != 0 && !has_memory_for(anchor().parked_bytes / 4 * 5, Within::machine)))
    return false;
  while (next.end != 0)
    if (!load_extent(next) || !find_first_on_disk(&next)) return false;
  __atomic_store_n(&anchor().parked_bytes, 0, __ATOMIC_RELEASE);
  return true;
}

void park_while_on_disk(SlotBlock& b) {
  if (!is_on_disk()) return;
  // A departure asks the kernel for the alternate stack. Signals may end or stop the process, but no handler may run.
  sys(__NR_sigaltstack, addr(&frame_of(b).altstack_sp), 0);
  set_mask(frame_of(b).sigmask | caught_signals());
  while (is_on_disk()) {
    Timespec pause{1, 0};
    sys(__NR_select, 0, 0, 0, 0, addr(&pause), kParkedMark);
    if (!try_lock()) continue;
    load_from_disk();
    unlock();
  }
  set_mask(~0ULL);
}

}  // namespace omig::engine
