// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/cached_calls.h"

#include <linux/close_range.h>
#include <linux/fs.h>
#include <sys/file.h>
#include <sys/inotify.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>

#include "homed/host/fileserver/view.h"
#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/handlers.h"
#include "homed/host/syscall/hidden_deputies.h"
#include "preload/placement_mark.h"

namespace omig::host::cached {
namespace {

using syscalls::Cached;
using syscalls::ShapeKind;

bool has_command(const Request& request, u32 nr, std::initializer_list<u64> commands) {
  return request.row.nr == nr && std::ranges::count(commands, static_cast<u32>(request.args[1])) != 0;
}

HomeFd first_descriptor(const Request& request) {
  return request.row.args[0].kind == ShapeKind::fd ? request.fd_arg(0) : HomeFd{-1};
}

// The offset and the status flags are shared by all processes that have the open file.
bool seeks_or_sets_flags(const Request& request) {
  return request.row.cached == Cached::seek || has_command(request, SYS_fcntl, {F_SETFL});
}

// Returns true if the call would be answered here if the file server had looked at the process' descriptors.
bool is_avoidable(const Request& request) {
  const Cached kind = request.row.cached;
  if (kind == Cached::open) return !table_of(request).is_complete() || table_of(request).may_hide_lock();
  if (kind == Cached::map && (request.args[3] & (MAP_ANONYMOUS | MAP_TYPE)) == MAP_PRIVATE) {
    const auto mapped = table_of(request).find(request.fd_arg(4));
    return mapped && mapped->type == FileType::unknown;
  }
  if (kind != Cached::read && kind != Cached::write && kind != Cached::control && kind != Cached::stat &&
      kind != Cached::seek)
    return false;
  const auto file = table_of(request).find(first_descriptor(request));
  if (!file || file->sharing != Sharing::active) return false;
  return file->type == FileType::unknown ||
         (seeks_or_sets_flags(request) && file->type == FileType::file && (file->flags & O_APPEND) == 0) ||
         (kind == Cached::read && !offset_of_transfer(request) && file->type == FileType::file &&
          file->is_readable()) ||
         (kind == Cached::write && file->type == FileType::pipe);
}

// Credit for a pipe lasts only until the next news, so it helps only with writes that follow each other closely.
bool is_worth_avoiding(const Request& request) {
  if (!is_avoidable(request)) return false;
  if (request.row.cached != Cached::write) return true;
  const auto file = table_of(request).find(request.fd_arg(0));
  return file && (file->type != FileType::pipe || request.guest().cache.news().holds(file->written));
}

// Joins become rarer while they do not help. A program that only waits for input needs no session.
bool join_if_due(Request& request) {
  constexpr u64 kBackOff = 4;
  GuestCache& cache = request.guest().cache;
  const bool may_use_output = request.row.cached == Cached::write || seeks_or_sets_flags(request);
  const bool transfers = request.row.cached == Cached::read || may_use_output;
  const u64 calls = cache.avoidable_calls + (transfers ? 0 : 2);
  if (calls < cache.join_due_at || !is_worth_avoiding(request) || cache.descriptors.version() == 0 ||
      !cache.names.may_join())
    return true;
  if (!request.may_block) return false;
  using Join = NameRequest::Join;
  // Such a join helps only until the next descriptor of an unknown file is made.
  const bool is_for_lock = request.row.cached == Cached::open && cache.descriptors.is_complete();
  cache.join(may_use_output ? Join::with_outputs : Join::yes);
  cache.join_due_at = is_for_lock || is_avoidable(request) ? kBackOff * calls : calls + 2;
  return true;
}

// A program that is about to begin joins instead of hearing from homed that it has been placed.
Verdict end_placement(Request& request) {
  if (!request.may_block) return Verdict::needs_worker();
  GuestCache& cache = request.guest().cache;
  cache.join(NameRequest::Join::yes);
  cache.contents.expect_inputs();
  if (const auto socket = table_of(request).find(request.fd_arg(0))) socket->closes_at_once = true;
  request.thread.restart.wait_deadline_ns = 0;
  return Verdict::answer(0);
}

// Programs close or mark hundreds of descriptors that they might have inherited.
bool tries_free_number(const Request& request) {
  return (request.row.nr == SYS_close || request.row.nr == SYS_fcntl) && table_of(request).is_free(request.fd_arg(0));
}

// Programs that might be setuid take the ids that they already have, as ncurses does around each file that it opens.
// Returns the id that such a call keeps. A member of the session has its effective ids for files too.
std::optional<u32> kept_id(const Request& request) {
  const std::optional<Membership> ids = request.guest().cache.names.membership();
  if (!ids || ids->uid != ids->euid || ids->gid != ids->egid) return std::nullopt;
  const auto if_all = [&](size_t count, u32 id) {
    const auto keeps = [&](u32 each) { return each == id || each == ~0U; };
    return std::ranges::all_of(std::span(request.args).first(count), keeps) ? std::optional(id) : std::nullopt;
  };
  switch (request.row.nr) {
    case SYS_setuid:
    case SYS_setfsuid: return if_all(1, ids->uid);
    case SYS_setreuid: return if_all(2, ids->uid);
    case SYS_setresuid: return if_all(3, ids->uid);
    case SYS_setgid:
    case SYS_setfsgid: return if_all(1, ids->gid);
    case SYS_setregid: return if_all(2, ids->gid);
    case SYS_setresgid: return if_all(3, ids->gid);
    default: return std::nullopt;
  }
}

// Unlike the other calls that set ids, these two cannot fail or change a saved id.
Verdict keep_id_for_files(const Request& request) {
  const auto id = request.row.nr == SYS_setfsuid || request.row.nr == SYS_setfsgid ? kept_id(request) : std::nullopt;
  return id ? Verdict::answer(*id) : Verdict::forward();
}

Verdict answer_here(Request& request) {
  const bool may_post = request.guest().can_post() && !(request.row.args[0].kind == ShapeKind::fd &&
                                                        request.guest().proc_files.is_suspected(request.fd_arg(0)));
  if (may_post && request.row.nr == SYS_read && request.args[3] == kPlacementMark) return end_placement(request);
  if (may_post && !join_if_due(request)) return Verdict::needs_worker();
  switch (request.row.cached) {
    case Cached::stat: return stat(request);
    case Cached::stat_file_system: return stat_file_system(request);
    case Cached::access: return access(request);
    case Cached::get_xattr: return get_xattr(request);
    case Cached::list_xattrs: return list_xattrs(request);
    case Cached::read_link: return read_link(request);
    case Cached::get_cwd: return get_cwd(request);
    case Cached::changes_cwd: return change_cwd(request);
    case Cached::open: return open(request);
    case Cached::exec: return exec(request);
    case Cached::identity:
    case Cached::constant:
    case Cached::limit: return constant(request);
    case Cached::umask: return umask(request);
    case Cached::alarm: return alarm(request);
    case Cached::local_first: return handlers_of(request.row.handler).before(request);
    default: break;
  }
  if (may_post && tries_free_number(request)) return Verdict::answer(-EBADF);
  switch (may_post && !request.completes_checkpoint ? request.row.cached : Cached::no) {
    case Cached::read: return read(request);
    case Cached::seek: return seek(request);
    case Cached::list: return list(request);
    case Cached::control: return control(request);
    case Cached::advise: return advise(request);
    case Cached::close: return close(request);
    case Cached::map: return handlers::map_cached_file(request);
    case Cached::write: return write(request);
    case Cached::copy: return copy(request);
    case Cached::file_attribute: return set_attribute(request);
    case Cached::connect: return connect(request);
    case Cached::poll: return poll_file(request);
    case Cached::await_events: return await_events(request);
    case Cached::make_directory: return make_directory(request);
    case Cached::duplicate: return duplicate(request);
    case Cached::changes_view: return keep_id_for_files(request);
    default: return Verdict::forward();
  }
}

bool moves_offset(const syscalls::Row& row, size_t argument) {
  return !row.keeps_offset && row.args.at(argument).kind == ShapeKind::fd &&
         (argument + 1 == row.args.size() || row.args.at(argument + 1).kind != ShapeKind::path);
}

bool has_no_control_data(const Request& request) {
  if (request.row.nr == SYS_sendmmsg) {
    for (u32 i = 0; i < std::min<u32>(request.args[2], UIO_MAXIOV); ++i)
      if (const auto each = request.read<msghdr>(request.args[1] + i * sizeof(mmsghdr));
          !each || each->msg_controllen != 0)
        return false;
    return true;
  }
  const bool is_one = request.row.nr == SYS_sendmsg || request.row.nr == SYS_recvmsg;
  const auto message = is_one ? request.read<msghdr>(request.args[1]) : std::nullopt;
  return message && message->msg_controllen == 0;
}

// After these the free numbers have to be found out again.
bool changes_numbers_unseen(const Request& request) {
  return (request.row.cached == Cached::receives_descriptors && !has_no_control_data(request)) ||
         (request.row.changes_numbers != nullptr && request.row.changes_numbers(request.args));
}

// Programs mark a file that they are still writing as not to be dumped or copied on write, or try whether they can. The
// tree has nothing of such a file, and those flags do not make a posted write fail.
bool sets_harmless_flags(Request& request) {
  const std::optional<u32> flags = request.read<u32>(request.args[2]);
  auto file = table_of(request).find(request.fd_arg(0));
  if (!flags || (*flags & (FS_IMMUTABLE_FL | FS_APPEND_FL)) != 0 || !file || !table_of(request).is_being_created(file))
    return false;
  file.lock.unlock();
  return !walk_to(request, file.file, Need::attributes).is_stable();
}

const char* why_cache_would_show(Request& request) {
  if (request.row.cached == Cached::changes_view && !kept_id(request))
    return "it has changed its credentials or its root";
  if (request.row.cached == Cached::sets_flags || has_command(request, SYS_ioctl, {FS_IOC_FSSETXATTR}) ||
      (has_command(request, SYS_ioctl, {FS_IOC_SETFLAGS}) && !sets_harmless_flags(request)))
    return "it changes the flags of files";
  const bool watches =
      request.row.nr == SYS_inotify_add_watch && (request.args[2] & (IN_OPEN | IN_ACCESS | IN_CLOSE_NOWRITE)) != 0;
  return watches || request.row.nr == SYS_fanotify_init || has_command(request, SYS_fcntl, {F_SETLEASE, F_NOTIFY})
             ? kWatchesFiles
             : nullptr;
}

// Such a call does not have the descriptors that it uses among its arguments.
bool reaches_other_descriptors(const Request& request) {
  if (!request.opening) return request.row.nr == SYS_close_range;
  const std::string& path = request.opening->path;
  return path == "/dev/stdin" || path.starts_with("/dev/fd/") || (path.starts_with("/proc/") && path.contains("/fd/"));
}

// No other call can do so through a descriptor that is only for reading.
bool locks_exclusively(const Request& request) {
  return request.row.nr == SYS_flock && (request.args[1] & LOCK_EX) != 0;
}

// Returns false if that takes a worker. The handler of mmap sees to it by itself.
bool confirm_descriptors(Request& request, bool gives_away) {
  if (request.row.cached == Cached::map) return true;
  bool must_wait = gives_away || reaches_other_descriptors(request);
  for (size_t i = 0; i < request.args.size(); ++i)
    if (request.row.args.at(i).kind == ShapeKind::fd)
      if (const auto file = table_of(request).find(request.fd_arg(i)))
        must_wait |=
            (file->type == FileType::file || locks_exclusively(request)) && !table_of(request).is_confirmed(file);
  if (must_wait && request.may_block) table_of(request).confirm(request.home);
  return !must_wait || request.may_block;
}

// Programs that lock a file which they only read often go on to rename or remove it. If another has just done so, it
// has held the lock then, and a try fails. A later one succeeds, as it would once that holder had finished.
bool has_lost_race_for_lock(Request& request) {
  const auto file = table_of(request).find(request.fd_arg(0));
  if (!file) return false;
  if (file->has_name_of_open) request.guest().cache.note_contention(file->path);
  return std::exchange(file->refuses_next_lock, false) && (request.args[1] & LOCK_NB) != 0;
}

// Returns the argument that is the target of such a call.
std::optional<size_t> pipe_that_gets_pieces(u32 nr) {
  switch (nr) {
    case SYS_sendfile:
    case SYS_vmsplice: return 0;
    case SYS_tee: return 1;
    case SYS_splice: return 2;
    default: return std::nullopt;
  }
}

// Tells the table what home may do to it.
void announce(Request& request) {
  constexpr std::array kOpening{Cached::open, Cached::opens_file, Cached::opens_object, Cached::opens_pair};
  constexpr std::array<u32, 5> kRemovals{SYS_unlink, SYS_unlinkat, SYS_rename, SYS_renameat, SYS_renameat2};
  DescriptorTable& table = table_of(request);
  DescriptorTable::HomeCall& call = request.at_home.emplace(table);
  const Cached kind = request.row.cached;
  const u32 nr = request.row.nr;
  if (const auto file = table.find(first_descriptor(request))) {
    request.file = file.file;
    file->is_new_unix_socket = false;
    if (kind == Cached::sync || kind == Cached::close) request.awaited_batch = file->last_batch;
  }
  for (size_t i = 0; i < request.args.size(); ++i)
    if (moves_offset(request.row, i)) call.moves_offset(request.fd_arg(i));
  if (const std::optional<size_t> argument = pipe_that_gets_pieces(nr))
    if (const auto file = table.find(request.fd_arg(*argument)); file && file->type != FileType::file)
      file->note_spliced();
  if (std::ranges::count(kOpening, kind) != 0 || duplicates(request) || changes_numbers_unseen(request))
    call.changes_numbers(request.opening && request.opening->expected.is_stable());
  if (duplicates(request)) call.reuses_numbers();
  if (kind == Cached::changes_cwd) request.cwd_change = request.guest().cache.names.begin_cwd_change();
  if (kind == Cached::close) call.closes(request.int_arg(0), request.int_arg(0));
  if (nr == SYS_dup2 || nr == SYS_dup3) call.closes(request.int_arg(1), request.int_arg(1));
  if (nr == SYS_close_range) {
    const auto last = static_cast<i32>(std::min<u32>(request.args[1], INT32_MAX));
    if ((request.args[2] & CLOSE_RANGE_CLOEXEC) != 0)
      call.marks(request.int_arg(0), last);
    else
      call.closes(request.int_arg(0), last);
  }
  if (std::ranges::contains(kRemovals, nr)) table.note_removal();
  if (nr == SYS_flock || has_command(request, SYS_fcntl, {F_SETLK, F_SETLKW, F_OFD_SETLK, F_OFD_SETLKW}))
    table.note_locks();
  if (has_command(request, SYS_fcntl, {F_SETFD}) || has_command(request, SYS_ioctl, {FIOCLEX, FIONCLEX}))
    table.set_closes_on_exec(request.fd_arg(0), std::nullopt);
}

void enter_numbers(Request& request, i64 result) {
  constexpr std::array<u32, 6> kRaisedHere{SYS_timerfd_create, SYS_signalfd,      SYS_signalfd4,
                                           SYS_inotify_init,   SYS_inotify_init1, SYS_fanotify_init};
  const Cached kind = request.row.cached;
  const u32 nr = request.row.nr;
  const auto enter = [&](i64 fd, mode_t type, u32 flags = 0) {
    const auto file = std::make_shared<OpenFile>();
    if (type != 0) file->identify({.st_mode = type}, flags);
    file->knows_flags = type == S_IFIFO;
    file->has_events_from_home = type != 0 && !std::ranges::contains(kRaisedHere, nr);
    file->is_new_unix_socket = nr == SYS_socket && request.int_arg(0) == AF_UNIX;
    if (type == S_IFIFO || file->is_new_unix_socket || nr == SYS_eventfd2) file->sharing = Sharing::none;
    request.at_home->has_opened(home_fd(fd), file);
  };
  if (result < 0 && (result == -EFAULT || nr == SYS_dup2 || nr == SYS_dup3)) return;
  if (result >= 0 && kind == Cached::opens_pair) {
    const auto pair = request.read<std::array<i32, 2>>(request.args[nr == SYS_socketpair ? 3 : 0]);
    if (!pair) return;
    const u32 flags = nr == SYS_pipe2 ? request.args[1] : 0;
    const bool is_pipe = nr != SYS_socketpair && (flags & ~(O_NONBLOCK | O_CLOEXEC)) == 0;
    for (const u32 end : {O_RDONLY, O_WRONLY}) enter(pair->at(end), is_pipe ? S_IFIFO : S_IFSOCK, end | flags);
  } else if (result >= 0 && request.opening) {
    after_open(request, home_fd(result));
  } else if (result >= 0 && duplicates(request) && request.file) {
    request.at_home->has_duplicated(home_fd(result), request.file);
  } else if (result >= 0 && (kind == Cached::open || kind == Cached::opens_file || kind == Cached::opens_object ||
                             duplicates(request))) {
    enter(result, kind == Cached::opens_object ? S_IFSOCK : 0);
  }
  if (nr != SYS_close_range && !changes_numbers_unseen(request)) request.at_home->is_entered();
}

// Returns the offset or size to which a call at home has taken its file, or 0.
u64 reach_of(const Request& request, i64 result) {
  if (result < 0) return 0;
  if (request.row.nr == SYS_ftruncate) return request.args[1];
  if (request.row.nr == SYS_fallocate) return request.args[2] + request.args[3];
  return request.row.cached == Cached::seek ? result : 0;
}

i64 update_file(Request& request, i64 result) {
  request.guest().cache.outbox.await(request.awaited_batch);
  const auto file = table_of(request).lock(request.file);
  const Cached kind = request.row.cached;
  if (has_command(request, SYS_fcntl, {F_SETFL}) || has_command(request, SYS_ioctl, {FIONBIO, FIOASYNC})) {
    file->knows_flags = false;
    file->updated_at = next_tick();
  }
  if (!file->knows_flags || reach_of(request, result) >= kLargestOffset) file->credit = 0;
  if (has_command(request, SYS_ioctl, {TCGETS, kTcgets2}) && result == -ENOTTY)
    file->is_no_terminal = request.is_quiet = true;
  if (request.row.nr == SYS_fallocate && result == 0) table_of(request).take_space(request.args[3]);
  if (request.row.nr == SYS_ftruncate) file->can_shrink = result == 0 && request.args[1] == 0;
  if (request.row.nr == SYS_fchown && result == 0) file->note_owner(request.args[1], request.args[2]);
  if (kind == Cached::write && file->writes_for_home > 0) --file->writes_for_home;
  const bool copies = kind == Cached::copy || request.row.nr == SYS_splice;  // `file` need not be their target.
  if (result > 0 && (copies || (kind == Cached::write && file->type == FileType::file)))
    table_of(request).take_space(page_up(result));
  if (kind == Cached::write) file->written = request.asked.answered(1);
  return request.awaited_batch != 0 && result == 0 ? -file->take_late_error() : result;
}

// Returns true if an answer from here neither depends on how far the guest has read, nor tells it of any change.
// Encoders ask for their output's offset before each frame.
bool spares_delegated_reads(const Request& request) {
  if (request.row.cached != Cached::seek) return request.row.cached == Cached::write;
  const auto file = table_of(request).find(request.fd_arg(0));
  return file && file->is_writable() && request.int_arg(2) == SEEK_CUR;  // Only read-only files are delegated.
}

bool maps_private_memory(const Request& request) {
  return request.row.cached == Cached::map && (request.args[3] & (MAP_ANONYMOUS | MAP_SHARED)) == MAP_ANONYMOUS;
}

}  // namespace

bool duplicates(const Request& request) {
  return request.row.cached == Cached::duplicate || has_command(request, SYS_fcntl, {F_DUPFD, F_DUPFD_CLOEXEC});
}

Verdict before_call(Request& request) {
  GuestCache& cache = request.guest().cache;
  if (!cache.is_on() || request.at_home || maps_private_memory(request)) return Verdict::forward();
  if (!request.thread.await_relative(request.may_block)) return Verdict::needs_worker();
  const bool keeps_reading = spares_delegated_reads(request);
  const DescriptorTable::LocalCall call(cache.descriptors, keeps_reading);
  request.knowledge = cache.news().knowledge();
  Verdict verdict = answer_here(request);
  if (verdict.kind == Verdict::Kind::forward && request.guest().can_post()) verdict = repeat_probe(request);
  if (verdict.kind != Verdict::Kind::forward) return verdict;
  if (!request.may_block && has_command(request, SYS_ioctl, {FS_IOC_SETFLAGS})) return Verdict::needs_worker();
  if (keeps_reading) cache.descriptors.take_back();
  const bool gives_away = (request.row.cached == Cached::sends_descriptors && !has_no_control_data(request)) ||
                          request.row.nr == SYS_pidfd_getfd;
  const char* const exclusion = why_cache_would_show(request);
  if (!confirm_descriptors(request, gives_away || exclusion != nullptr) || !hide_idle_deputies(request))
    return Verdict::needs_worker();
  if (locks_exclusively(request) && has_lost_race_for_lock(request)) return Verdict::answer(-EWOULDBLOCK);
  if (gives_away) {
    cache.descriptors.note_sending();
    cache.descriptors.share_all();
  }
  if (exclusion != nullptr) {
    cache.names.look_up({.path = "/"}, true);  // The server has then finished with the files that the guest has opened.
    cache.names.exclude(exclusion);
  }
  if (request.row.cached == Cached::changes_view) request.thread.answers.clear();  // Its saved ids may change.
  if (is_worth_avoiding(request)) ++cache.avoidable_calls;
  announce(request);
  request.is_quiet = false;
  request.asked = cache.news().ask();
  return Verdict::forward();
}

i64 after_call(Request& request, i64 result) {
  GuestCache& cache = request.guest().cache;
  const Cached kind = request.row.cached;
  if (!request.at_home) return result;
  enter_numbers(request, result);
  if (request.file) result = update_file(request, result);
  if (request.file && request.row.nr == SYS_read) after_read_at_home(request, result);
  if (result == -ENOSPC || result == -EDQUOT) cache.descriptors.revoke_credit();
  if (request.file) cache.descriptors.collect_writes();  // Without credit the channel closes.
  after_constant(request, result);
  if (!request.probe.empty()) after_probe(request, result);
  if (const size_t resource = request.row.nr == SYS_prlimit64 ? 1 : 0;
      kind == Cached::limit && request.args.at(resource + 1) != 0) {
    cache.descriptors.revoke_credit();
    if (request.int_arg(resource) == RLIMIT_FSIZE)
      cache.names.lower_size_limit(request.read<rlimit>(request.args.at(resource + 1)).value_or(rlimit()).rlim_cur);
  }
  // Another thread's chdir may have come before or behind this one.
  if (kind == Cached::changes_cwd && result == 0)
    cache.names.note_new_cwd(request.asked.knowledge == cache.news().knowledge() ? request.new_cwd
                                                                                 : WorkingDirectory());
  request.cwd_change.reset();
  return result;
}

}  // namespace omig::host::cached
