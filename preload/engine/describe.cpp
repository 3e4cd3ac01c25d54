// SPDX-License-Identifier: Apache-2.0
// Fills in a wire::Description.
#include "lib/wire/describe.h"

#include "preload/engine/state.h"

namespace omig::engine {

namespace {

// Project quotas show in the free space, but those of users and groups do not.
bool has_quotas(u64 fd) {
  constexpr u64 kQuotactlFd = 443;
  constexpr u64 kGetFormat = 0x80000400;  // QCMD(Q_GETFMT, USRQUOTA); GRPQUOTA is the next.
  u32 format = 0;
  return sys(kQuotactlFd, fd, kGetFormat, 0, addr(&format)) == 0 ||
         sys(kQuotactlFd, fd, kGetFormat + 1, 0, addr(&format)) == 0;
}

}  // namespace

void describe(const wire::Call& call, i64 result) {
  constexpr u64 kGetFlags = 3;  // F_GETFL
  constexpr u64 kFileSize = 1;  // RLIMIT_FSIZE
  const u64 fd = call.nr == __NR_open || call.nr == __NR_openat ? static_cast<u64>(result) : call.args[0];
  wire::Description described;
  if (failed(sys(__NR_fstat, fd, addr(described.status)))) return;
  // Other kinds of file are never cached, and asking the file system of a device could take long.
  constexpr u64 kFormat = 0170000;
  constexpr u64 kRegular = 0100000;
  if ((described.status[3] & kFormat) == kRegular) {
    struct {
      u64 type, block_bytes, blocks, free, available, files, free_files, id, rest[7];
    } system{};
    u64 limit[2] = {};
    sys(__NR_fstatfs, fd, addr(&system));
    sys(__NR_getrlimit, kFileSize, addr(limit));
    described.fs_type = system.type;
    described.fs_id = system.id;
    described.free_bytes = system.available * system.block_bytes;
    described.open_flags = static_cast<u64>(sys(__NR_fcntl, fd, kGetFlags));
    constexpr u64 kAccessMode = 3;
    if ((described.open_flags & kAccessMode) != 0 && has_quotas(fd)) described.free_bytes = 0;
    described.size_limit = limit[0];
    described.now_s = sys(__NR_time, 0);
  } else if (constexpr u64 kPipe = 0010000; (described.status[3] & kFormat) == kPipe) {
    described.free_bytes = room_in_pipe(fd);
    described.open_flags = static_cast<u64>(sys(__NR_fcntl, fd, kGetFlags));
  }
  memcpy(reinterpret_cast<void*>(call.args[5]), &described, sizeof described);
}

}  // namespace omig::engine
