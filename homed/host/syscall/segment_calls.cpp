// SPDX-License-Identifier: Apache-2.0
// What a guest with shared memory of its own (segments.h) cannot do here.
//
// While it is away, home's view of a segment is as old as its departure. So it goes home before anybody there could see
// that: before it reads or writes the segment's file by a descriptor or passes such a descriptor on, and, where the
// file outlives the mapping, before it syncs the file, ends, or executes another program.
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/syscall.h>

#include "homed/host/syscall/handlers.h"

namespace omig::host::handlers {
namespace {

// These do not care what is in the file. Who locks it is about to.
bool uses_only_the_descriptor(const Request& request) {
  const u32 nr = request.row.nr;
  const u64 command = request.args[1];
  if (nr == SYS_fcntl) return command == F_GETFD || command == F_SETFD || command == F_GETFL || command == F_SETFL;
  return nr == SYS_fstat || nr == SYS_newfstatat || nr == SYS_statx || nr == SYS_close;
}

bool leaves_files_behind(const Request& request) {
  using syscalls::Handler;
  const Handler handler = request.row.handler;
  return handler == Handler::exit_group || handler == Handler::exec || handler == Handler::msync ||
         (handler == Handler::exit && request.guest().thread_count() == 1);
}

// A path in /proc/self/fd leads to a descriptor's file, and a new program may inherit the descriptor.
bool may_reach_any_descriptor(const Request& request) {
  const u32 nr = request.row.nr;
  return request.row.handler == syscalls::Handler::exec || nr == SYS_link || nr == SYS_linkat || nr == SYS_truncate;
}

// A JVM removes its counters before it ends, and would otherwise take all its memory home for them.
bool has_a_file_to_update(const Request& request) {
  return std::ranges::any_of(request.guest().files.named_segments(), [&](const image::File& file) {
    struct stat status{};
    return request.home.stat(HomeFd{AT_FDCWD}, file.path, &status) >= 0 && status.st_dev == file.home_device &&
           status.st_ino == file.home_inode;
  });
}

}  // namespace

Verdict guard_segments(Request& request) {
  GuestFiles& files = request.guest().files;
  const std::vector<i32> fds = files.segment_fds();
  if (!fds.empty() && may_reach_any_descriptor(request))
    return Verdict::go_home("it may use a file that it has mapped shared");
  if (leaves_files_behind(request)) {
    if (!request.may_block) return Verdict::needs_worker();
    return has_a_file_to_update(request) ? Verdict::go_home("its writes to a shared file mapping must reach the file")
                                         : Verdict::forward();
  }
  if (fds.empty()) return Verdict::forward();
  if (request.row.nr == SYS_sendmsg && request.read<msghdr>(request.args[1]).value_or(msghdr{}).msg_controllen != 0)
    return Verdict::go_home("it may pass on a file that it has mapped shared");
  for (size_t i = 0; i < request.args.size(); ++i) {
    if (request.row.args.at(i).kind != syscalls::ShapeKind::fd || !std::ranges::binary_search(fds, request.int_arg(i)))
      continue;
    if (!uses_only_the_descriptor(request)) return Verdict::go_home("it uses a file that it has mapped shared");
    if (request.row.nr == SYS_close) files.note_closed(request.fd_arg(i));
  }
  return Verdict::forward();
}

Verdict after_open(Request& request, i64 result) {
  GuestFiles& files = request.guest().files;
  if (result < 0 || files.segments().empty()) return Verdict::answer(result);
  const HomeFd fd{static_cast<i32>(result)};
  auto status = std::bit_cast<struct stat>((request.opening ? request.opening->described : wire::Description()).status);
  const bool is_described = status.st_mode != 0;
  if (!is_described && !request.may_block) return Verdict::needs_worker();
  if (is_described || request.home.stat(fd, &status) >= 0) files.note_opened(fd, status);
  return Verdict::answer(result);
}

}  // namespace omig::host::handlers
