// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/replaced_file.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/files/contents.h"

namespace omig::host {

Block block_of(const OpenFile::Deferred& open, u64 at) {
  return open.stored ? read_block(open.stored->get(), at, open.size) : open.content[at / kBlockBytes];
}

u64 complete_copy(Outbox& outbox, OpenFile& file) {
  const auto fd = static_cast<u64>(file.numbers.front());
  const std::array times{file.status.st_atim, file.status.st_mtim};
  file.refuses_next_lock = true;
  outbox.post({SYS_fchmod, {fd, file.status.st_mode & ACCESSPERMS}});
  return outbox.post({SYS_utimensat, {fd}}, bytes_of(times));
}

void map_copy(Deputy& home, const OpenFile::Deferred& open) {
  const long fd = home.call(SYS_memfd_create, {Argument::text("replaced"), MFD_CLOEXEC});
  for (u64 at = 0; at < open.size; at += kBlockBytes)
    if (const Block block = block_of(open, at))
      home.call(SYS_pwrite64, {fd, Argument::in(Argument::text(*block).input), block->size(), at});
  for (const auto& [nr, a, bytes] : open.mmaps)
    home.call(nr, {a[0], a[1], a[2], (a[3] & MAP_TYPE) | MAP_FIXED, fd, a[5]});
  home.call(SYS_close, {fd});
}

}  // namespace omig::host
