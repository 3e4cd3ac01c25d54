// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/hidden_deputies.h"

#include <sys/prctl.h>
#include <sys/syscall.h>

#include <filesystem>

namespace omig::host {
namespace {

using syscalls::Cached;
using syscalls::ShapeKind;

bool has_argument(const syscalls::Row& row, ShapeKind kind) {
  return std::ranges::contains(row.args, kind, &syscalls::Shape::kind);
}

// A call that names a file, that may wait, or that has no effect leaves the deputy's thread as it is.
bool may_change_thread(const syscalls::Row& row) {
  using syscalls::Handler;
  constexpr std::array<u32, 3> kAlways{SYS_keyctl, SYS_request_key, SYS_landlock_restrict_self};
  if (row.cached == Cached::changes_view || std::ranges::count(kAlways, row.nr) != 0) return true;
  return row.effect == syscalls::Effect::some && row.restart == syscalls::Restart::never &&
         !has_argument(row, ShapeKind::fd) && !has_argument(row, ShapeKind::path) && row.handler != Handler::exit &&
         row.handler != Handler::sigaction && row.handler != Handler::kill;
}

bool may_change_other_threads(const syscalls::Row& row) {
  constexpr std::array<u32, 6> kByThreadId{SYS_setpriority,        SYS_sched_setaffinity, SYS_sched_setparam,
                                           SYS_sched_setscheduler, SYS_sched_setattr,     SYS_ioprio_set};
  return std::ranges::contains(kByThreadId, row.nr);
}

// New threads begin with these, while their creator still needs its spare deputies. glibc counts the CPUs when it makes
// its ninth arena.
bool is_start_of_thread(const Request& request) {
  const i32 first = request.int_arg(0);
  switch (request.row.nr) {
    case SYS_prctl: return first == PR_SET_NAME || first == PR_GET_NAME;
    case SYS_sched_getaffinity: return first == 0 || first == request.thread.home_tid.value;
    default: return request.opening && request.opening->path == "/sys/devices/system/cpu/online";
  }
}

// Threads show only in /proc, where nothing is created, and a path to one has its id as a name.
bool creates_ordinary_file(const Opening& opening) {
  const auto is_number = [](const auto& name) {
    return !name.empty() && name.native().find_first_not_of("0123456789") == std::string::npos;
  };
  const std::filesystem::path path = opening.path;
  return (opening.flags & O_CREAT) != 0 && std::none_of(path.begin(), path.end(), is_number);
}

// Of all others, only a transfer of data or a wait surely cannot tell which threads the process has at home.
bool may_show_threads(const Request& request) {
  const syscalls::Row& row = request.row;
  if (row.handler == syscalls::Handler::exit || row.handler == syscalls::Handler::sigaction) return false;
  if (row.nr == SYS_exit_group || is_start_of_thread(request)) return false;
  if (request.opening) return !creates_ordinary_file(*request.opening);
  const bool is_of_file = row.args[0].kind == ShapeKind::fd;
  if (is_of_file && request.guest().proc_files.is_suspected(request.fd_arg(0))) return true;
  if (row.cached == Cached::seek || row.cached == Cached::close || row.cached == Cached::map) return false;
  return row.restart == syscalls::Restart::never || has_argument(row, ShapeKind::path);
}

}  // namespace

bool hide_idle_deputies(Request& request) {
  IdleDeputies& idle = request.guest().idle_deputies;
  if (may_change_thread(request.row) && !is_start_of_thread(request)) request.thread.leave_lineage();
  if (may_change_other_threads(request.row))
    for (const auto& thread : request.guest().threads()) thread->leave_lineage();
  if (!may_show_threads(request)) return true;
  request.no_spare_deputies = idle.forbid_making();
  if (idle.is_empty()) return true;
  if (request.may_block) idle.end_all();
  return request.may_block;
}

}  // namespace omig::host
