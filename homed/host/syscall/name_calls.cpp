// SPDX-License-Identifier: Apache-2.0
// Calls that look a path up, as far as the name cache can answer them.
#include <sys/syscall.h>

#include <climits>

#include "homed/host/files/content_fetch.h"
#include "homed/host/process/home_room.h"
#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

using Outcome = Walk::Outcome;

// A path and the directory that it starts from. A call whose name ends in "at" has one argument more than its sibling.
class PathArguments {
 public:
  explicit PathArguments(Request& request)
      : request_(request), first_(request.row.args[0].kind == syscalls::ShapeKind::fd ? 1 : 0) {
    is_read_ = request.memory.read_string(GuestAddr{request.args.at(first_)}, &path_, PATH_MAX) == 0;
  }

  const std::string& path() const { return path_; }
  bool is_read() const { return is_read_; }
  bool is_empty() const { return is_read_ && path_.empty(); }
  HomeFd directory() const { return first_ == 0 ? HomeFd{AT_FDCWD} : request_.fd_arg(0); }
  // Returns an argument, counted from the path.
  u64 behind(size_t distance) const { return request_.args.at(first_ + distance); }

  Walk look_up(Lookup lookup) const {
    GuestCache& cache = request_.guest().cache;
    // The file server would be asked before home has done what is posted.
    if (!is_read_ || path_.empty() || !cache.new_file.is_confirmed()) return {};
    if (!path_.starts_with('/') && directory().value != AT_FDCWD) {
      const std::shared_ptr<OpenFile> start = cache.descriptors.find(directory());
      if (!start || !start->is_directory()) return {};
      lookup.start = start->name;
    }
    lookup.path = path_;
    return cache.names->look_up(cache.member, lookup, request_.may_block);
  }

 private:
  Request& request_;
  const size_t first_;
  std::string path_;
  bool is_read_ = false;
};

Verdict unless_found(const Walk& walk) {
  if (walk.outcome == Outcome::miss) return Verdict::needs_worker();
  return walk.outcome == Outcome::error ? Verdict::answer(-walk.error) : Verdict::forward();
}

// A buffer that cannot be written is left to the usual way, which knows what the kernel would say.
Verdict answer_with(Request& request, u64 buffer, std::span<const u8> bytes, i64 result) {
  return request.memory.write(GuestAddr{buffer}, bytes.data(), bytes.size()) ? Verdict::answer(result)
                                                                             : Verdict::forward();
}

Verdict answer_stat(Request& request, const Walk& walk, u64 buffer) {
  if (walk.outcome != Outcome::found) return unless_found(walk);
  struct statx status = walk.attributes.status;
  if (request.guest().cache.writes.is_writing_to(device_of(status), status.stx_ino)) return Verdict::forward();
  if (request.row.nr != SYS_statx) return answer_with(request, buffer, bytes_of(version_of(walk).stat()), 0);
  if ((request.args[3] & STATX_BTIME) == 0) {
    status.stx_mask &= ~STATX_BTIME;
    status.stx_btime = {};
  }
  return answer_with(request, buffer, bytes_of(status), 0);
}

// A directory's own attributes are those of its name, for as long as that stands for it.
Verdict stat_open_file(Request& request, u64 buffer) {
  GuestCache& cache = request.guest().cache;
  const std::shared_ptr<OpenFile> file = cache.descriptors.find(request.fd_arg(0));
  if (!file || !cache.new_file.is_confirmed()) return Verdict::forward();
  if (!file->is_directory() && request.row.nr != SYS_statx) return stat_descriptor(request, buffer);
  const Lookup itself{.start = file->name, .need = Need::attributes};
  return answer_stat(request, cache.names->look_up(cache.member, itself, request.may_block), buffer);
}

constexpr u32 kLargeFile = 0100000;  // The C library's O_LARGEFILE is 0.

// Returns true if the open creates or empties a file, whose next calls may then be posted (new_file_calls.cpp).
bool is_worth_describing(const Guest& guest, u32 flags) {
  return (flags & O_CREAT) != 0 && (flags & (O_EXCL | O_TRUNC)) != 0 && (flags & O_ACCMODE) == O_WRONLY &&
         (flags & O_PATH) == 0 && guest.thread_count() == 1 && guest.deputy.can(wire::kAbleToCheck) &&
         guest.can_keep_descriptors();
}

// Returns false if the deputy has to open the file now.
bool defer_open(Request& request, const Walk& walk, u32 flags, HomeFd fd, u64 news_count) {
  Guest& guest = request.guest();
  GuestCache& cache = guest.cache;
  const struct stat status = version_of(walk).stat();
  if (!S_ISDIR(status.st_mode) && ((flags & O_DIRECTORY) != 0 || !is_as_cached(walk.content->opened, walk)))
    return false;
  if (cache.writes.is_writing_to(status.st_dev, status.st_ino)) return false;
  Described described = walk.content ? walk.content->opened : Described();
  std::memcpy(described.status, &status, sizeof status);
  described.open_flags = (flags & ~(O_CLOEXEC | O_NOCTTY)) | kLargeFile;
  const auto file = std::make_shared<OpenFile>(fd, described, cache.member.news, news_count, guest.context.facts.store);
  file->name = walk.name;
  file->path = walk.path;
  DeferredOpens::File later{
      {request.thread.shared_from_this(), &request.home}, walk.path, flags & ~O_CLOEXEC, status.st_dev, status.st_ino};
  if (!file->is_directory() && file->size() > 0 && !(later.content = file->content_at_hand())) return false;
  if (!cache.opens.open(fd, std::move(later), (flags & O_CLOEXEC) != 0)) return false;
  cache.numbers.note_taken(news_count, fd);
  cache.descriptors.add(fd, file, cache.descriptors.generation());
  cache.descriptors.note_closes_on_exec(fd, (flags & O_CLOEXEC) != 0);
  --cache.member.spare_descriptors;
  request.is_quiet = true;
  return true;
}

}  // namespace

bool is_as_cached(const Described& opened, const Walk& cached) {
  return cached.outcome == Outcome::found && opened.is_same_version(version_of(cached));
}

Verdict stat(Request& request) {
  const u32 nr = request.row.nr;
  if (nr == SYS_fstat) return stat_open_file(request, request.args[1]);
  const PathArguments arguments(request);
  const u64 buffer = arguments.behind(nr == SYS_statx ? 3 : 1);
  const auto flags = static_cast<u32>(nr == SYS_statx        ? request.args[2]
                                      : nr == SYS_newfstatat ? request.args[3]
                                      : nr == SYS_lstat      ? AT_SYMLINK_NOFOLLOW
                                                             : 0);
  if ((flags & ~(AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT | AT_EMPTY_PATH)) != 0 ||
      (nr == SYS_statx && (static_cast<u32>(request.args[3]) & ~(STATX_BASIC_STATS | STATX_BTIME)) != 0))
    return Verdict::forward();
  if (arguments.is_empty() && (flags & AT_EMPTY_PATH) != 0) return stat_open_file(request, buffer);
  const Lookup lookup{.follows = (flags & AT_SYMLINK_NOFOLLOW) == 0, .need = Need::attributes};
  return answer_stat(request, arguments.look_up(lookup), buffer);
}

// Whether a file may be written also depends on flags whose change raises no event.
Verdict access(Request& request) {
  const PathArguments arguments(request);
  const auto mode = static_cast<u32>(arguments.behind(1));
  const u32 flags = request.row.nr == SYS_faccessat2 ? static_cast<u32>(request.args[3]) : 0;
  if ((mode & ~(R_OK | W_OK | X_OK)) != 0 || (flags & ~AT_EACCESS) != 0) return Verdict::forward();
  const Walk walk = arguments.look_up({});
  if (walk.outcome != Outcome::found) return unless_found(walk);
  if ((mode & W_OK) != 0) return Verdict::forward();
  const int read_error = (mode & R_OK) != 0 ? walk.attributes.read_error : 0;
  return Verdict::answer(-(read_error != 0 || (mode & X_OK) == 0 ? read_error : walk.attributes.execute_error));
}

Verdict read_link(Request& request) {
  const PathArguments arguments(request);
  const auto room = static_cast<i32>(arguments.behind(2));
  if (room <= 0) return Verdict::forward();
  const Walk walk = arguments.look_up({.follows = false});
  if (walk.outcome != Outcome::found) return unless_found(walk);
  if (!S_ISLNK(walk.attributes.status.stx_mode)) return Verdict::answer(-EINVAL);
  const size_t length = std::min(walk.target.size(), static_cast<size_t>(room));
  return answer_with(request, arguments.behind(1), Argument::text(walk.target).input.first(length),
                     static_cast<i64>(length));
}

Verdict get_cwd(Request& request) {
  GuestCache& cache = request.guest().cache;
  const Walk walk = cache.names->look_up(cache.member, {}, request.may_block);
  if (walk.outcome != Outcome::found) return unless_found(walk);
  if (request.args[1] <= walk.path.size()) return Verdict::answer(-ERANGE);
  return answer_with(request, request.args[0], Argument::text(walk.path).input, std::ssize(walk.path) + 1);
}

// An open that will succeed and cannot be deferred goes home, which numbers the descriptor and keeps the inode alive.
Verdict open(Request& request) {
  constexpr u32 kOfNoAccount = O_CLOEXEC | O_NOCTTY | O_NONBLOCK | O_NOFOLLOW | O_DIRECTORY | kLargeFile;
  Guest& guest = request.guest();
  const PathArguments arguments(request);
  const auto flags = static_cast<u32>(arguments.behind(1));
  request.opening.reset();
  if (is_worth_describing(guest, flags) && arguments.is_read())
    request.opening = std::make_unique<Opening>(
        Opening{arguments.directory(), arguments.path(), flags, {}, static_cast<u32>(arguments.behind(2))});
  if ((flags & ~(kOfNoAccount | O_ACCMODE | O_APPEND | O_TRUNC)) != 0) return Verdict::forward();
  // The guest could read there the offsets that only the host has.
  if (arguments.path().starts_with("/proc/") && arguments.path().find("/fdinfo") != std::string::npos) {
    if (!request.may_block) return Verdict::needs_worker();
    guest.cache.settle(request.home);
  }
  const u64 news_count = guest.cache.news().count();
  const bool is_kept = (flags & ~kOfNoAccount) == O_RDONLY && guest.can_keep_descriptors() && arguments.is_read();
  const bool may_defer = is_kept && guest.thread_count() == 1 && !guest.freezing && guest.cache.descriptors.has_room();
  const std::optional<HomeFd> number = may_defer ? guest.cache.numbers.lowest(news_count) : std::nullopt;
  const Lookup lookup{.follows = (flags & O_NOFOLLOW) == 0,
                      .need = Need::attributes,
                      .is_for_open = true,
                      .may_defer = number.has_value()};
  const std::string& store = guest.context.facts.store;
  Walk walk;
  for (bool has_fetched = false;; has_fetched = true) {
    walk = arguments.look_up(lookup);
    if (walk.outcome == Outcome::miss || walk.outcome == Outcome::error) return unless_found(walk);
    if (walk.can_be_deferred && defer_open(request, walk, flags, *number, news_count))
      return Verdict::answer(number->value);
    if (has_fetched || !is_kept || walk.attributes.status.stx_size > NameContent::kMostSmall ||
        !lacks_content(store, walk))
      break;
    if (!request.may_block) return Verdict::needs_worker();
    fetch_content(*guest.cache.names, guest.cache.member, store, walk);
  }
  if (is_kept)
    request.opening =
        std::make_unique<Opening>(Opening{arguments.directory(), arguments.path(), flags, std::move(walk)});
  return Verdict::forward();
}

// An open that finds what the cache has expected tells the guest nothing new.
void after_open(Request& request, i64 result) {
  Guest& guest = request.guest();
  GuestCache& cache = guest.cache;
  if (result < 0 || !request.opening) return;
  const Opening& opening = *request.opening;
  const Described& opened = opening.described;
  if ((opening.flags & O_CREAT) != 0)
    return cache.new_file.note_created(home_fd(result), opened, (opening.flags & O_EXCL) != 0);
  const bool is_known = is_as_cached(opened, opening.expected);
  if (!opened.is_plain_file() && !(is_known && S_ISDIR(opened.stat().st_mode))) return;
  request.is_quiet = true;
  --cache.member.spare_descriptors;
  if (!is_known) cache.news().note();
  const auto file = std::make_shared<OpenFile>(home_fd(result), opened, cache.member.news,
                                               request.news_count + (is_known ? 0 : 1), guest.context.facts.store);
  if (is_known) {
    file->name = opening.expected.name;
    file->path = opening.expected.path;
  }
  if (guest.thread_count() == 1) cache.numbers.note_taken(cache.news().count(), home_fd(result));
  cache.descriptors.add(home_fd(result), file, request.generation);
  if (guest.thread_count() == 1)
    cache.descriptors.note_closes_on_exec(home_fd(result), (opening.flags & O_CLOEXEC) != 0);
}

// Shells look for a program by trying to execute it in each directory.
Verdict exec(Request& request) {
  if (request.row.nr != SYS_execve) return Verdict::forward();
  const Walk walk = PathArguments(request).look_up({});
  request.path_exists = walk.outcome == Outcome::found;
  return unless_found(walk);
}

}  // namespace omig::host::cached
