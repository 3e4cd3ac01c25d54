// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/cached_calls.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/syscall/handlers.h"

namespace omig::host::cached {
namespace {

using syscalls::Cached;
using syscalls::ShapeKind;

Verdict answer_here(Request& request) {
  if (Verdict verdict = use_new_file(request); verdict.kind != Verdict::Kind::forward) return verdict;
  switch (request.row.cached) {
    case Cached::stat: return stat(request);
    case Cached::access: return access(request);
    case Cached::read_link: return read_link(request);
    case Cached::get_cwd: return get_cwd(request);
    case Cached::open: return open(request);
    case Cached::exec: return exec(request);
    case Cached::read: return read(request);
    case Cached::seek: return seek(request);
    case Cached::list: return list(request);
    case Cached::control: return control(request);
    case Cached::advise: return advise(request);
    case Cached::close: return close(request);
    case Cached::map: return handlers::map_file_at_hand(request);
    case Cached::write: return write(request);
    case Cached::identity:
    case Cached::constant:
    case Cached::limit: return constant(request);
    case Cached::copy: return duplicate(request, 0, false);
    case Cached::umask: return umask(request);
    case Cached::local_first: return handlers_of(request.row.handler).before(request);
    default: return Verdict::forward();
  }
}

// These touch neither the offset nor the flags of their descriptor, and give it to nobody.
bool spares_descriptor(const Request& request, size_t argument) {
  const Cached kind = request.row.cached;
  const bool starts_path =
      argument + 1 < request.args.size() && request.row.args.at(argument + 1).kind == ShapeKind::path;
  const u64 command = request.args[1];
  return starts_path || duplicates(request) || kind == Cached::stat || kind == Cached::map ||
         request.row.nr == SYS_fstatfs || request.row.nr == SYS_fchdir ||
         (request.row.nr == SYS_fcntl && (command == F_GETFD || command == F_SETFD || command == F_GETFL));
}

bool release(Request& request, HomeFd fd) {
  GuestCache& cache = request.guest().cache;
  cache.new_file.forget(fd);
  if (request.row.cached != Cached::write && request.row.cached != Cached::seek) cache.writes.forget(fd);
  return cache.descriptors.release(fd, request.may_block ? &request.home : nullptr);
}

// Returns false if that takes a worker.
bool release_descriptors(Request& request) {
  GuestCache& cache = request.guest().cache;
  const Cached kind = request.row.cached;
  if (kind == Cached::any_descriptor || kind == Cached::exec) {
    cache.new_file.forget();
    cache.writes.forget_all();
    return cache.descriptors.release_all(request.may_block ? &request.home : nullptr);
  }
  if (kind == Cached::duplicate && !release(request, request.fd_arg(1))) return false;
  for (size_t i = 0; i < request.args.size(); ++i)
    if (request.row.args.at(i).kind == ShapeKind::fd && !spares_descriptor(request, i) &&
        !release(request, request.fd_arg(i)))
      return false;
  return true;
}

// inotify reports this like a read, and the file server does not watch reads.
bool sets_only_access_time(const Request& request) {
  if (request.row.nr != SYS_utimensat || request.args[2] == 0) return false;
  const auto times = request.read<std::array<timespec, 2>>(request.args[2]);
  return times && (*times)[0].tv_nsec != UTIME_OMIT && (*times)[1].tv_nsec == UTIME_OMIT;
}

bool has_argument(const syscalls::Row& row, ShapeKind kind) {
  return std::ranges::find(row.args, kind, &syscalls::Shape::kind) != row.args.end();
}

// A call that names a file, that may wait, or that has no effect leaves the deputy's thread as it is.
bool may_change_thread(const syscalls::Row& row) {
  using syscalls::Handler;
  if (row.cached == Cached::changes_view || row.nr == SYS_keyctl || row.nr == SYS_request_key) return true;
  return row.effect == syscalls::Effect::some && row.restart == syscalls::Restart::never &&
         !has_argument(row, ShapeKind::fd) && !has_argument(row, ShapeKind::path) && row.handler != Handler::exit &&
         row.handler != Handler::sigaction && row.handler != Handler::kill;
}

bool may_change_other_threads(const syscalls::Row& row) {
  constexpr std::array<u32, 6> kByThreadId{SYS_setpriority,        SYS_sched_setaffinity, SYS_sched_setparam,
                                           SYS_sched_setscheduler, SYS_sched_setattr,     SYS_ioprio_set};
  return std::ranges::find(kByThreadId, row.nr) != kByThreadId.end();
}

// Only a transfer of data or a wait surely cannot tell which threads the process has at home.
bool may_show_threads(const Request& request) {
  const syscalls::Row& row = request.row;
  if (row.handler == syscalls::Handler::exit || row.handler == syscalls::Handler::sigaction) return false;
  const bool is_of_file = row.args[0].kind == ShapeKind::fd;
  if (is_of_file && request.guest().proc_files.is_suspected(request.fd_arg(0))) return true;
  if (row.cached == Cached::seek || row.cached == Cached::close || row.cached == Cached::map) return false;
  return row.restart == syscalls::Restart::never || has_argument(row, ShapeKind::path);
}

// Returns false if that takes a worker.
bool hide_idle_deputies(const Request& request) {
  IdleDeputies& idle = request.guest().idle_deputies;
  if (may_change_thread(request.row)) request.thread.leave_lineage();
  if (may_change_other_threads(request.row))
    for (const auto& thread : request.guest().threads()) thread->leave_lineage();
  if (idle.is_empty() || !may_show_threads(request)) return true;
  if (request.may_block) idle.end_all();
  return request.may_block;
}

bool maps_private_memory(const Request& request) {
  return request.row.cached == Cached::map && (request.args[3] & (MAP_ANONYMOUS | MAP_SHARED)) == MAP_ANONYMOUS;
}

}  // namespace

bool duplicates(const Request& request) {
  const auto command = static_cast<u32>(request.args[1]);
  return request.row.cached == Cached::copy || request.row.cached == Cached::duplicate ||
         (request.row.nr == SYS_fcntl && (command == F_DUPFD || command == F_DUPFD_CLOEXEC));
}

int take_late_error(const Request& request) {
  GuestCache& cache = request.guest().cache;
  const int error = cache.writes.take_error(request.fd_arg(0));
  return error != 0 ? error : cache.new_file.take_error(request.fd_arg(0));
}

bool await_flush(const Request& request) {
  GuestCache& cache = request.guest().cache;
  if (request.may_block) cache.flush();
  return request.may_block || cache.is_flushed();
}

Verdict before_call(Request& request) {
  GuestCache& cache = request.guest().cache;
  if (!cache.is_on()) return Verdict::forward();
  if (Verdict verdict = answer_here(request); verdict.kind != Verdict::Kind::forward) return verdict;
  if (maps_private_memory(request)) return Verdict::forward();
  if (!await_flush(request) || !release_descriptors(request) || !hide_idle_deputies(request))
    return Verdict::needs_worker();
  if (request.row.cached == Cached::write || request.row.cached == Cached::sync)
    if (const int error = take_late_error(request); error != 0) return Verdict::answer(-error);
  request.generation = cache.descriptors.generation();
  request.news_count = cache.news().count();
  if (duplicates(request)) request.duplicated = cache.descriptors.find(request.fd_arg(0));
  if (sets_only_access_time(request)) cache.member.is_excluded = true;
  if (request.row.cached == Cached::changes_view) {
    cache.member.is_excluded = true;
    cache.new_file.forget();
    request.thread.answers.clear();
  }
  return Verdict::forward();
}

i64 after_call(Request& request, i64 result) {
  constexpr i64 kMostNewDescriptors = 2;
  GuestCache& cache = request.guest().cache;
  if (!cache.is_on()) return result;
  switch (request.row.cached) {
    case Cached::open: after_open(request, result); break;
    case Cached::identity:
    case Cached::constant: after_constant(request, result); break;
    case Cached::umask:
      cache.umask = request.guest().thread_count() == 1 ? request.int_arg(0) & ACCESSPERMS : -1;
      break;
    case Cached::write:
      if (result > 0) cache.writes.note_written(request.fd_arg(0), request.news_count);
      break;
    case Cached::sync:
    case Cached::close:
      if (const int error = take_late_error(request); error != 0 && result == 0) result = -error;
      break;
    // What kind of thing a descriptor is, and its own flag, nobody else can change.
    case Cached::seek: request.is_quiet |= result == -ESPIPE; break;
    case Cached::control:
      request.is_quiet |= request.row.nr == SYS_ioctl ? result == -ENOTTY : request.args[1] == F_GETFD;
      break;
    case Cached::changes_cwd: ++cache.member.directory_changes; break;
    case Cached::limit:
      after_constant(request, result);
      if (request.args[request.row.nr == SYS_prlimit64 ? 2 : 1] == 0) break;
      cache.new_file.forget();
      cache.writes.forget_all();
      cache.member.spare_descriptors = 0;
      break;
    case Cached::receives_descriptors: cache.member.spare_descriptors = 0; break;
    default: break;
  }
  if (request.duplicated && result >= 0) {
    cache.descriptors.add(home_fd(result), request.duplicated, request.generation);
    --cache.member.spare_descriptors;
    request.is_quiet = request.row.cached != Cached::duplicate;  // Closing the old file may end posted writes to it.
    if (request.is_quiet && request.guest().thread_count() == 1)
      cache.numbers.note_taken(cache.news().count(), home_fd(result),
                               request.row.cached == Cached::copy ? 0 : request.int_arg(2));
  }
  if (!request.is_quiet) cache.member.spare_descriptors -= kMostNewDescriptors;
  return result;
}

}  // namespace omig::host::cached
