// SPDX-License-Identifier: Apache-2.0
// Looks at one name at home, sets its watch, and decides whether that watch reports every change of it.
#pragma once

#include <fcntl.h>
#include <sys/inotify.h>

#include "homed/host/fileserver/name_protocol.h"
#include "lib/os/mounts.h"
#include "lib/os/writers.h"

namespace omig::host {

enum class FileSystem : u8 {
  opaque,
  mounts,  // Only what is mounted in its root is cached.
  // Only this kernel changes these, and it compares their names byte by byte unless a directory says otherwise.
  disk,
  overlay,
  memory,
  // Others change these too, without an event.
  nfs,
  mfs,
  cluster,
  fuse,
};
FileSystem file_system_of(const Mount& mount);
inline bool is_shared(FileSystem system) { return system >= FileSystem::nfs; }

inline constexpr u32 kEventsOfEntries = IN_CREATE | IN_DELETE | IN_MOVED_FROM | IN_MOVED_TO;
inline constexpr u32 kEventsOfUse = IN_ACCESS | IN_CLOSE_NOWRITE;  // `touch -a` and `chattr` raise no others.

struct Inspection {
  NameItem item;
  int watch = -1;
  bool must_be_polled = false;  // Only its ctime shows a store through a mapping, or a change of its entries.
};
Inspection inspect(int inotify, const std::string& path, FileSystem system, bool may_poll, XattrProbe* xattrs);

enum class Difference : u8 { none, use, entries, all };
// Asks its file system how a name differs from its description, in which an absent one has no mode. Unless all
// differs, the description is brought up to date.
Difference revalidate(const std::string& path, NameAttributes* described);
// Returns true if the item may show a change of the last seconds.
bool shows_recent_change(const NameItem& item);

bool is_unchanged(int start, const std::string& path, const NameAttributes& before);
// Opens for reading, and leaves the access time alone where the kernel allows that.
Fd open_quietly(const std::string& path, int flags = 0);
std::string link_target(const std::string& link);

}  // namespace omig::host
