// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/sharing_guards.h"

#include <fcntl.h>
#include <linux/limits.h>
#include <linux/magic.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/coherence/borrowing.h"
#include "homed/host/coherence/copy_checks.h"
#include "homed/host/coherence/robust_words.h"
#include "homed/host/shared/direct_calls.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/counters_calls.h"
#include "homed/host/syscall/handlers.h"
#include "homed/host/syscall/remote_mmap.h"
#include "homed/process/named_files.h"

namespace omig::host {
namespace {

using syscalls::Cached;

constexpr size_t kMostCopies = 256;  // Each is looked at in every check.

// Nobody can learn of these calls. Among them are those that the tracer injects, and waits for.
bool is_unobservable(const Request& request) {
  constexpr std::array kQuestions{Cached::stat,      Cached::access,      Cached::read_link,
                                  Cached::get_cwd,   Cached::identity,    Cached::constant,
                                  Cached::get_xattr, Cached::list_xattrs, Cached::local_first};
  const u32 nr = request.row.nr;
  if (request.thread.trace.frozen || nr == SYS_rt_sigaction) return true;
  if (nr == SYS_munmap) return !request.guest().remote.touches(request.args[0], request.args[1]);
  return request.row.route == syscalls::Route::local || nr == SYS_clock_gettime || nr == SYS_getrusage ||
         nr == SYS_times || std::ranges::count(kQuestions, request.row.cached) != 0;
}

// Returns the parts of shared memory that the deputy would use for this call. row_for_remote_memory() knows the calls.
std::vector<lending::Extent> used_by_deputy(const Request& request) {
  const std::array<u64, 6>& args = request.args;
  if (request.row.route != syscalls::Route::home) return {};
  if (request.row.nr == SYS_futex) {
    const FutexCommand futex(args[1]);
    return {{args[0], args[0] + sizeof(u32)},
            {args[3], args[3] + (futex.has_timeout() ? sizeof(timespec) : 0)},
            {args[4], args[4] + (futex.has_second_word() ? sizeof(u32) : 0)}};
  }
  return transfers_plain_buffer(request.row.nr) ? std::vector<lending::Extent>{{args[1], args[1] + args[2]}}
                                                : std::vector<lending::Extent>();
}

// A child or another program would be a user that home does not know of.
std::optional<Verdict> guard_descriptors(Request& request) {
  if (request.guest().files.segment_fds().empty()) return std::nullopt;
  if (request.row.handler == syscalls::Handler::exec)
    return Verdict::go_home("it executes a program that may inherit its shared memory");
  const Verdict verdict = handlers::guard_segments(request);
  return verdict.kind != Verdict::Kind::forward ? std::optional(verdict) : std::nullopt;
}

std::optional<Verdict> guard_mapping(Request& request) {
  Guest& guest = request.guest();
  const u32 nr = request.row.nr;
  const u64 start = request.args[0];
  if ((nr != SYS_munmap && nr != SYS_mprotect) || !guest.remote.touches(start, request.args[1])) return std::nullopt;
  if (!request.may_block) return Verdict::needs_worker();
  const bool is_valid = start % kPageSize == 0 && request.args[1] < lending::kEverything.end - start - kPageSize;
  const Range range(start, page_up(start + request.args[1]));
  const auto is_hit = [&](lending::Extent view) { return intersects(range, Range(view.start, view.end)); };
  // After its next move, nothing would tell that a descriptor without a mapping is one of lent memory.
  const bool may_unmap = nr == SYS_munmap && guest.files.segment_fds().empty();
  if (is_valid && (may_unmap ? guest.borrowed.unmap(range) : std::ranges::none_of(guest.borrowed.views(), is_hit)))
    return std::nullopt;
  return Verdict::go_home("it changes a mapping whose pages it borrows");
}

struct FileToMap {
  std::string path;
  struct stat status{};
  bool is_read_only = false, is_in_memory = false;
};

std::optional<FileToMap> describe_file_to_map(Deputy& home, HomeFd fd) {
  FileToMap file;
  struct statfs system{};
  std::array<u8, PATH_MAX> path{};
  const std::string link = "/proc/thread-self/fd/" + std::to_string(fd.value);
  const std::array<DeputyCall, 4> calls{{{SYS_readlink, {Argument::text(link), Argument::out_up_to(path), path.size()}},
                                         {SYS_fstat, {fd, Argument::out(writable_bytes_of(&file.status))}},
                                         {SYS_fstatfs, {fd, Argument::out(writable_bytes_of(&system))}},
                                         {SYS_fcntl, {fd, F_GETFL}}}};
  const std::vector<long> results = home.execute_all(calls);
  if (results[1] < 0) return std::nullopt;
  file.path.assign(path.begin(), path.begin() + std::max(results[0], 0L));
  file.is_read_only = (results[3] & O_ACCMODE) == O_RDONLY;
  file.is_in_memory = system.f_type == TMPFS_MAGIC || system.f_type == RAMFS_MAGIC;
  if (system.f_type == HUGETLBFS_MAGIC) file.path.clear();  // Its mappings are longer than was asked for.
  return file;
}

bool has_room_for_copy(Guest& guest) {
  const auto has_room = [&] { return guest.shared_copies.list(SharedCopy::Kind::data).size() < kMostCopies; };
  if (!has_room()) forget_unmapped_copies(guest);
  return has_room();
}

// Returns the record for a copy of a file that cannot get a writer unreported. Other clients of a shared file system
// change it without an event. Without paging, replicas serve a large file better.
std::optional<SharedCopy> copy_of_stable_file(Request& request) {
  Guest& guest = request.guest();
  const cached::FilePtr file = guest.cache.descriptors.find(request.fd_arg(4)).file;
  const Walk walk = cached::walk_to(request, file, Need::attributes);
  if (!walk.is_stable() || !walk.node->is_stable_file() || walk.attributes.is_shared != 0 ||
      guest.protection.is_exact ||
      (guest.replicas && walk.node->size() > kMostSmallBytes && !handlers::can_page_files(guest)) ||
      !has_room_for_copy(guest))
    return std::nullopt;
  return SharedCopy::of_stable(walk, seconds_at_home(guest));
}

// A guest would go home as soon as it touched a paged copy of such a file (check_copy_after_fault).
bool has_writer(Request& request) {
  const cached::FilePtr file = request.guest().cache.descriptors.find(request.fd_arg(4)).file;
  const Walk walk = cached::walk_to(request, file, Need::attributes);
  return walk.outcome == Walk::Outcome::found && !walk.is_stable();
}

// For files that are not stable, the rules are those by which home chooses between a copy and a remote mapping.
Verdict before_shared_mapping(Request& request) {
  Guest& guest = request.guest();
  const HomeFd fd = request.fd_arg(4);
  const bool writes = (request.args[2] & PROT_WRITE) != 0;
  if (writes && !guest.replicas && !may_be_library_mapping(request) && !may_map_counters(request))
    return Verdict::forward();
  const i64 now_s = seconds_at_home(guest);
  std::string path;
  if (const auto known = guest.cache.descriptors.find(fd); known && !known->name.expired()) path = known->path;
  if (writes || !is_installed_file(path)) {
    if (!request.may_block) return Verdict::needs_worker();
    if (!writes) request.shared_copy = copy_of_stable_file(request);
    if (request.shared_copy) return Verdict::forward();
    const std::optional<FileToMap> file = describe_file_to_map(request.home, fd);
    if (!file) return Verdict::forward();
    path = file->path;
    if (is_jvm_counters(guest.home_pid.value, path) && may_map_counters(request))
      return map_counters(request, path, file->status);
    const bool is_data = !is_installed_file(path);
    const bool may_change = has_just_changed(file->status, now_s) || has_no_name(path) || path.empty() ||
                            (guest.replicas && (file->is_in_memory || has_writer(request)));
    if (writes || !file->is_read_only || (is_data && (may_change || !has_room_for_copy(guest))))
      return map_remotely(request, path, file->status);
    // A write that is posted brings no news, and may be to this file.
    if (is_data) guest.cache.descriptors.revoke_credit();
  }
  request.shared_copy = SharedCopy::of_settled(path, now_s);
  return Verdict::forward();
}

}  // namespace

std::optional<Verdict> guard_borrowed_pages(Request& request) {
  Guest& guest = request.guest();
  if (guest.borrowed.is_dirty() && !is_unobservable(request)) {
    if (!request.may_block) return Verdict::needs_worker();
    if (holds_borrowed_robust_mutex(guest)) return Verdict::go_home(kBorrowedRobustMutex);
    if (auto reason = write_back_for_call(guest, request.home)) return Verdict::go_home(*reason);
  }
  for (const auto& [start, end] : used_by_deputy(request)) {
    if (!guest.borrowed.guards(start, end - start)) continue;
    if (!request.may_block) return Verdict::needs_worker();
    if (!await_pages_at_home(guest, start, end - start)) return Verdict::interrupt(false);
  }
  if (std::optional<Verdict> verdict = guard_descriptors(request)) return verdict;
  return guard_mapping(request);
}

Verdict guard_shared_copies(Request& request) {
  const bool maps_shared = request.row.nr == SYS_mmap && (request.args[3] & (MAP_SHARED | MAP_ANONYMOUS)) == MAP_SHARED;
  return maps_shared ? before_shared_mapping(request) : Verdict::forward();
}

}  // namespace omig::host
