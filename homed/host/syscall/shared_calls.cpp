// SPDX-License-Identifier: Apache-2.0
// What a guest with shared memory of its own (segments.h) cannot do here.
//
// While it is away home's view of a segment is as old as its leaving. So it goes home before anybody there could see
// that: before it gets a child that shares the memory, before it reads or writes the segment's file by a descriptor,
// and, where the file outlives the mapping, before it says that the file should be up to date, ends, or executes
// another program.
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#include <algorithm>

#include "homed/host/visit.h"

namespace omig::host {
namespace {

// Calls that do not care what is in the file. Who locks it is about to (SQLite).
bool only_the_descriptor(u32 nr, const u64 args[6]) {
  if (nr == SYS_fcntl) {
    const u64 what = args[1];
    return what == F_GETFD || what == F_SETFD || what == F_GETFL || what == F_SETFL;
  }
  const bool asks = nr == SYS_fstat || nr == SYS_newfstatat || nr == SYS_statx;  // fstat(3) may be any of them
  return asks || nr == SYS_close;
}

bool opens(u32 nr) { return nr == SYS_open || nr == SYS_openat || nr == SYS_openat2 || nr == SYS_creat; }

}  // namespace

bool Visit::has_file_segment(const Guest& guest) const {
  const auto& files = guest.files.files();
  return std::ranges::any_of(guest.segments, [&](const auto& s) {
    return files[static_cast<size_t>(s.first)].segment == image::File::Segment::file;
  });
}

// Whether it wrote to a file by a shared mapping. Java's performance data do not count: it removes that file before it
// ends, and would take all its memory home for it.
bool Visit::writes_a_file(GuestThread& t) {
  std::vector<image::File> files;
  {
    const std::lock_guard lock(t.guest->files_mutex);
    for (const auto& [number, memory] : t.guest->segments) {
      const image::File& file = t.guest->files.files()[static_cast<size_t>(number)];
      if (file.segment == image::File::Segment::file) files.push_back(file);
    }
  }
  begin_call(t, false);
  const bool found = std::ranges::any_of(files, [&](const image::File& file) {
    if (file.path.find("/hsperfdata_") == std::string::npos) return true;
    struct stat st {};
    return stat_home(t, file.path, &st) >= 0 && st.st_dev == file.home_device && st.st_ino == file.home_inode;
  });
  end_call(t);
  return found;
}

const char* Visit::needs_segments_home(GuestThread& t, const syscalls::Row& row, const u64 args[6]) {
  Guest& guest = *t.guest;
  if (guest.segments.empty()) return nullptr;
  const u32 nr = row.nr;
  const bool last_thread = nr == SYS_exit && threads_of(guest).size() == 1;
  if (last_thread || nr == SYS_exit_group || nr == SYS_execve || nr == SYS_execveat || nr == SYS_msync)
    return writes_a_file(t) ? "brings home what it wrote to a shared file mapping" : nullptr;
  msghdr message{};
  const bool gives = nr == SYS_sendmsg && GuestMemory(t).read(GuestAddr{args[1]}, &message, sizeof message) &&
                     message.msg_controllen != 0;
  const std::lock_guard lock(mutex_);
  if (gives && !guest.segment_fds.empty()) return "may give on a file that it has mapped shared";
  for (size_t i = 0; i < row.args.size(); ++i) {
    if (row.args[i].kind != syscalls::ShapeKind::fd || !guest.segment_fds.contains(static_cast<i32>(args[i]))) continue;
    if (!only_the_descriptor(nr, args)) return "uses a file that it has mapped shared";
    if (nr == SYS_close) guest.segment_fds.erase(static_cast<i32>(args[i]));
  }
  return nullptr;
}

// Within a call of `t`, with its result.
void Visit::note_opened(GuestThread& t, u32 nr, i64 fd) {
  Guest& guest = *t.guest;
  if (fd < 0 || !opens(nr) || guest.segments.empty()) return;
  struct stat st {};
  if (stat_home(t, static_cast<i32>(fd), &st) < 0) return;
  bool ours = false;
  {
    const std::lock_guard lock(guest.files_mutex);
    ours = std::ranges::any_of(guest.files.files(), [&](const image::File& f) {
      return f.segment != image::File::Segment::no && f.home_device == st.st_dev && f.home_inode == st.st_ino;
    });
  }
  const std::lock_guard lock(mutex_);
  if (ours) guest.segment_fds.insert(static_cast<i32>(fd));
}

}  // namespace omig::host
