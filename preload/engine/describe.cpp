// SPDX-License-Identifier: Apache-2.0
// Tells the host what an open file is and holds.
#include "lib/wire/describe.h"

#include <linux/magic.h>

#include "preload/engine/pipes.h"
#include "preload/engine/state.h"

namespace omig::engine {
namespace {

bool has_btrfs_quotas(u64 fd) {
  constexpr u64 kGetInfo = 0x8400941f;  // BTRFS_IOC_FS_INFO, whose answer has the file system's UUID at byte 16.
  u8 info[1024] = {};
  if (failed(sys(__NR_ioctl, fd, kGetInfo, addr(info)))) return true;
  char path[64] = {};
  u64 at = append(path, 0, sizeof path, "/sys/fs/btrfs/");
  for (int digit = 0; digit < 32; ++digit) {
    if (digit >= 8 && digit <= 20 && digit % 4 == 0) path[at++] = '-';
    path[at++] = "0123456789abcdef"[info[16 + digit / 2] >> (digit % 2 == 0 ? 4 : 0) & 15];
  }
  if (failed(sys(__NR_access, addr(path), 0))) return true;
  append(path, at, sizeof path, "/qgroups");
  return sys(__NR_access, addr(path), 0) != -ENOENT;
}

bool shows_quotas(u64 fs_type) {
  return fs_type == EXT4_SUPER_MAGIC || fs_type == XFS_SUPER_MAGIC || fs_type == F2FS_SUPER_MAGIC ||
         fs_type == TMPFS_MAGIC || fs_type == BTRFS_SUPER_MAGIC;
}

struct FileSystemStatus {
  u64 type, block_bytes, blocks, free, available, rest[10];
};

// On NFS and FUSE each fstatfs is a request to the server, so the type is remembered where nothing else matters. That
// lasts up to 16 s, because a later mount may get the same device number.
FileSystemStatus file_system_of(u64 fd, u64 device, u64 now_s) {
  u64* const slot = &state().file_systems[device % (sizeof state().file_systems / sizeof(u64))];
  const u64 key = static_cast<u32>(device + now_s / 16 * 0x9e3779b1);
  const u64 known = __atomic_load_n(slot, __ATOMIC_RELAXED);
  FileSystemStatus system{};
  if (known >> 32 == key)
    system.type = static_cast<u32>(known);
  else if (sys(__NR_fstatfs, fd, addr(&system)) == 0 && !shows_quotas(system.type))
    __atomic_store_n(slot, key << 32 | static_cast<u32>(system.type), __ATOMIC_RELAXED);
  return system;
}

// The kernel answers ENOSYS only if quotas of users, groups and projects are all off. An overlay hides those below it.
bool may_have_quota(u64 fd, u64 fs_type) {
  constexpr u64 kQuotactlFd = 443, kGetState = 0x580800;  // QCMD(Q_XGETQSTATV, USRQUOTA)
  if (fs_type == BTRFS_SUPER_MAGIC) return has_btrfs_quotas(fd);
  u64 quotas[32] = {1};  // The first byte is the version of this structure.
  return !shows_quotas(fs_type) || sys(kQuotactlFd, fd, kGetState, 0, addr(quotas)) != -ENOSYS;
}

// The host charges a write by its pages, but under a hint of XFS each page may take a whole extent.
u64 room_for_writes(u64 fd, const FileSystemStatus& system) {
  constexpr u64 kGetAttributes = 0x801c581f;  // FS_IOC_FSGETXATTR
  struct {
    u32 flags, extent_bytes, extents, project, copied_extent_bytes, rest[2];
  } attributes{};
  if (may_have_quota(fd, system.type)) return 0;
  sys(__NR_ioctl, fd, kGetAttributes, addr(&attributes));
  const u64 hinted_pages = (u64{attributes.extent_bytes} + attributes.copied_extent_bytes) / kPageSize;
  return attributes.project != 0 ? 0 : system.available * system.block_bytes / (hinted_pages != 0 ? hinted_pages : 1);
}

u64 common_prefix(const u8* a, const u8* b, u64 most) {
  u64 at = 0;
  for (u64 x = 0, y = 0; at + sizeof x <= most; at += sizeof x) {
    __builtin_memcpy(&x, a + at, sizeof x);
    __builtin_memcpy(&y, b + at, sizeof y);
    if (x != y) break;
  }
  while (at < most && a[at] == b[at]) ++at;
  return at;
}

}  // namespace

void describe(const wire::Call& call, i64 result) {
  constexpr u64 kGetFlags = 3, kAccessMode = 3;
  constexpr u64 kFileSize = 1;  // RLIMIT_FSIZE
  constexpr u64 kFormat = 0170000, kRegular = 0100000, kPipe = 0010000;
  const u64 fd = call.nr == __NR_open || call.nr == __NR_openat ? static_cast<u64>(result) : call.args[0];
  wire::Description described;
  if (failed(sys(__NR_fstat, fd, addr(described.status)))) return;
  described.open_flags = static_cast<u64>(sys(__NR_fcntl, fd, kGetFlags));
  if ((described.status[3] & kFormat) == kPipe) described.pipe_room = room_in_pipe(fd);
  // Other kinds of file are never cached, and asking the file system of a device could take long.
  if ((described.status[3] & kFormat) == kRegular) {
    described.now_s = sys(__NR_time, 0);
    const FileSystemStatus system = file_system_of(fd, described.status[0], static_cast<u64>(described.now_s));
    u64 limit[2] = {};
    sys(__NR_getrlimit, kFileSize, addr(limit));
    described.fs_type = system.type;
    // The file server cannot tell that another user's file is being written.
    const auto user = static_cast<u64>(sys(__NR_geteuid));
    const bool is_own = user == 0 || user == described.status[3] >> 32;
    if ((described.open_flags & kAccessMode) != 0 && is_own) described.free_bytes = room_for_writes(fd, system);
    described.size_limit = limit[0];
  }
  memcpy(reinterpret_cast<void*>(call.args[5]), &described, sizeof described);
}

// A short read may have stopped at a bad block, so only one that returns nothing shows the file's end.
void reread(const SlotBlock& b, const wire::Call& call, u64 got) {
  const u64 first = call.args[1], length = call.args[2], room = call.args[4];
  if (!in_scratch(call, first - b.scratch, got) || !in_scratch(call, room - b.scratch, wire::kRereadBytes) ||
      !in_scratch(call, call.args[5] - b.scratch, sizeof got))
    return;
  u64 agreed = 0;
  while (agreed < length) {
    const u64 wanted = length - agreed < wire::kRereadBytes ? length - agreed : wire::kRereadBytes;
    const long again = sys(__NR_pread64, call.args[0], room, wanted, call.args[3] + agreed);
    if (again == 0 && agreed == got) agreed = length;
    if (again <= 0) break;
    const auto count = static_cast<u64>(again);
    const u64 equal = common_prefix(reinterpret_cast<const u8*>(first + agreed), reinterpret_cast<const u8*>(room),
                                    count < got - agreed ? count : got - agreed);
    agreed += equal;
    if (equal < count) break;
  }
  memcpy(reinterpret_cast<void*>(call.args[5]), &agreed, sizeof agreed);
}

long digest_file(SlotBlock& b, const wire::Call& call) {
  using Request = wire::FileDigestRequest;
  Request request;
  if (!in_scratch(call, call.args[0] - b.scratch, sizeof request)) return -EINVAL;
  memcpy(&request, reinterpret_cast<const void*>(call.args[0]), sizeof request);
  if (request.blocks > Request::kMostBlocks ||
      !in_scratch(call, call.args[1] - b.scratch, request.blocks * sizeof(wire::PageDigest)) ||
      !in_scratch(call, call.args[2] - b.scratch, Request::kBlockBytes))
    return -EINVAL;
  if (seals_of(b).in.cipher != wire::Cipher::aes128_gcm) return -ENOSYS;
  read_and_digest(request, reinterpret_cast<u8*>(call.args[2]), reinterpret_cast<u8*>(call.args[1]));
  return 0;
}

}  // namespace omig::engine
