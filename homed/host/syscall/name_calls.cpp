// SPDX-License-Identifier: Apache-2.0
// Calls that look a path up, as far as the name cache can answer them.
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>

#include <climits>

#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/grants.h"
#include "homed/host/syscall/guest_page.h"
#include "homed/host/syscall/handlers.h"
#include "homed/process/named_files.h"

namespace omig::host::cached {
namespace {

using Outcome = Walk::Outcome;

// Removes "/proc/self/fd/N" from the start of a path and returns N, or else leaves the path alone.
std::optional<HomeFd> take_own_descriptor(const Request& request, std::string_view* path) {
  constexpr std::string_view kDirectory = "/proc/self/fd/";
  if (!path->starts_with(kDirectory)) return std::nullopt;
  std::string_view rest = path->substr(kDirectory.size());
  const std::string number(take_component(rest));
  const HomeFd fd{leading_integer<i32>(number)};
  // The directory is empty once the first thread has ended.
  if (fd.value < 0 || number != std::to_string(fd.value) || !request.guest().thread(request.guest().home_pid))
    return std::nullopt;
  *path = rest;
  return fd;
}

// After a change the file is looked for under its old path. Home's descriptor keeps its inode from being used again.
Walk find_in_tree(Request& request, DescriptorTable::Locked locked, Need need) {
  GuestCache& cache = request.guest().cache;
  const FilePtr file = locked.file;
  if (file->path.empty() || file->has_lost_path || file->setting || !file->is_read_only()) return {};
  const NameRef name = file->name;
  locked.lock.unlock();
  Walk walk = cache.look_up({.start = name, .need = need}, request.may_block);
  if (walk.outcome == Outcome::found || walk.outcome == Outcome::miss) return walk;
  if (!cache.descriptors.is_confirmed(cache.descriptors.lock(file))) {
    if (!request.may_block) return {Outcome::miss};
    cache.descriptors.confirm(request.home);
  }
  const std::string path = cache.descriptors.lock(file)->path;
  if (path.empty()) return {};
  walk = cache.look_up({.path = path, .follows = false, .need = need}, request.may_block);
  if (walk.outcome == Outcome::miss) return walk;
  locked.lock.lock();
  const struct statx& found = walk.attributes.status;
  if (walk.outcome != Outcome::found || found.stx_ino != file->status.st_ino ||
      device_of(found) != file->status.st_dev || (file->mount_id != 0 && found.stx_mnt_id != file->mount_id))
    return {};
  file->name = walk.node;
  file->has_name_of_open = false;
  return walk;
}

// A path may also start at a directory that was opened with O_PATH.
Walk walk_to_start(Request& request, const FilePtr& file) {
  DescriptorTable::Locked locked = table_of(request).lock(file);
  const bool is_in_tree = file && (file->may_be_in_tree() || file->is_path_of_directory());
  return is_in_tree ? find_in_tree(request, std::move(locked), Need::nothing) : Walk();
}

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

  OpenFile::Origin origin() const {
    if (path_.starts_with('/')) return {};
    if (directory().value == AT_FDCWD) return {directory(), path_};
    const auto start = table_of(request_).find(directory());
    if (!start || !start->is_only_here()) return {directory(), path_};
    const auto& [above, way] = start->deferred->origin;
    return way.empty() || way.size() >= PATH_MAX ? OpenFile::Origin() : OpenFile::Origin{above, way + '/' + path_};
  }

  Walk look_up(Lookup lookup) const {
    if (!is_read_ || path_.empty()) return {};
    if (!path_.starts_with('/') && directory().value != AT_FDCWD) return look_up_in(directory(), path_, lookup);
    lookup.path = path_;
    Walk walk = request_.guest().cache.look_up(lookup, request_.may_block);
    delegate_absence(request_, path_, walk);
    return walk;
  }
  // gnulib reaches an entry of an open directory through /proc where a call has no variant that takes a descriptor.
  Walk look_up_also_through_proc(const Lookup& lookup) const {
    std::string_view rest = path_;
    const std::optional<HomeFd> fd = is_read_ ? take_own_descriptor(request_, &rest) : std::nullopt;
    const size_t name_at = rest.find_first_not_of('/');
    return fd && name_at != std::string_view::npos ? look_up_in(*fd, rest.substr(name_at), lookup) : look_up(lookup);
  }
  Walk look_up_file_or_setting(const Lookup& lookup) const {
    return is_read_ && KernelSettings::covers(path_) ? look_up_setting(request_, path_) : look_up(lookup);
  }

 private:
  Walk look_up_in(HomeFd directory, std::string_view path, Lookup lookup) const {
    const FilePtr file = table_of(request_).find(directory).file;
    Walk start = walk_to_start(request_, file);
    if (start.outcome != Outcome::found) return start;
    lookup.start = start.node;
    lookup.path = path;
    return request_.guest().cache.look_up(lookup, request_.may_block);
  }

  Request& request_;
  const size_t first_;
  std::string path_;
  bool is_read_ = false;
};

// A buffer that cannot be written is left to the usual way, which knows what the kernel would say.
Verdict answer_with(Request& request, u64 buffer, std::span<const u8> bytes, i64 result) {
  return request.memory.write(GuestAddr{buffer}, bytes.data(), bytes.size()) ? Verdict::answer(result)
                                                                             : Verdict::forward();
}

Verdict answer_stat(Request& request, const Walk& walk, u64 buffer) {
  if (!walk.is_stable()) return unless_found(walk);
  struct statx status = walk.attributes.status;
  if (request.row.nr != SYS_statx) return answer_with(request, buffer, bytes_of(stat_of(status)), 0);
  if ((request.args[3] & STATX_BTIME) == 0) {
    status.stx_mask &= ~STATX_BTIME;
    status.stx_btime = {};
  }
  return answer_with(request, buffer, bytes_of(status), 0);
}

// Programs ask this before they read or write, so the same round trip gets them their offset and credit.
Verdict stat_open_file(Request& request, u64 buffer) {
  auto file = table_of(request).find(request.fd_arg(0));
  // The status of a directory in /proc counts threads, among which may be idle deputies.
  if (!file || (file->type == FileType::directory && file->path.empty())) return Verdict::forward();
  if (file->setting && request.guest().cache.news().holds(file->setting->seen)) {
    const Walk walk{.outcome = Outcome::found, .attributes = {.status = file->setting->status, .is_stable = 1}};
    file.lock.unlock();
    return answer_stat(request, walk, buffer);
  }
  const bool may_describe = request.row.nr != SYS_statx && request.guest().can_post();
  std::optional<struct stat> status = file->status;
  if (!may_describe || !still_holds(request, file, file->described)) {
    const bool knows_flags = file->knows_flags;
    file.lock.unlock();
    const Walk walk = knows_flags || !may_describe ? walk_to(request, file.file, Need::attributes) : Walk();
    if (!may_describe || walk.is_stable()) return answer_stat(request, walk, buffer);
    if (!request.may_block) return Verdict::needs_worker();
    status = describe(request, file.file, true);
    if (!status) return Verdict::forward();
    file.lock.lock();
  }
  file->expect_renewal();
  file.lock.unlock();
  return answer_with(request, buffer, bytes_of(*status), 0);
}

// If a name is absent, glibc leaves the path up to that name in the buffer. EINVAL has libomig.so call glibc.
Verdict real_path(Request& request, const PathArguments& arguments) {
  const Walk walk = arguments.path().starts_with('/') ? arguments.look_up({}) : Walk();
  if (walk.outcome == Outcome::miss) return Verdict::needs_worker();
  const std::string& path = walk.outcome == Outcome::found ? walk.node->path : walk.absent_path;
  if (path.size() <= 1 || path.size() >= PATH_MAX - 1) return Verdict::answer(-EINVAL);
  delegate_real_path(request, arguments.path(), walk);
  return answer_with(request, request.args[1], Argument::text(path).input, walk.error != 0 ? -walk.error : 1);
}

// LLVM finds the canonical path of each file that it opens in /proc. Returns nothing for any other link.
std::optional<NameRef> name_behind_link(const Request& request, std::string_view link) {
  const std::optional<HomeFd> fd = take_own_descriptor(request, &link);
  if (!fd || !link.empty()) return std::nullopt;
  const auto file = table_of(request).find(*fd);
  return file && file->has_name_of_open ? std::optional(file->name) : std::nullopt;
}

Verdict answer_link(Request& request, const PathArguments& arguments, const std::string& target) {
  const size_t length = std::min<size_t>(target.size(), static_cast<u32>(arguments.behind(2)));
  return answer_with(request, arguments.behind(1), Argument::text(target).input.first(length),
                     static_cast<i64>(length));
}

Walk walk_for_xattrs(Request& request) {
  const u32 nr = request.row.nr;
  if (nr == SYS_fgetxattr || nr == SYS_flistxattr) {
    const FilePtr file = table_of(request).find(request.fd_arg(0)).file;
    return walk_to(request, file, Need::nothing);
  }
  return PathArguments(request).look_up_also_through_proc({.follows = nr == SYS_getxattr || nr == SYS_listxattr});
}

constexpr u32 kLargeFile = 0100000;  // The C library's O_LARGEFILE is 0.

FilePtr file_opened_here(const Walk& walk, const std::string& path, u32 flags) {
  auto file = std::make_shared<OpenFile>(OpenFile{{.closes_at_once = true, .path = path, .name = walk.node}});
  file->identify(stat_of(walk.attributes.status), (flags & ~O_NOCTTY) | kLargeFile);
  file->sharing = Sharing::none;
  file->offset = 0;
  file->knows_flags = true;
  return file;
}

Verdict open_setting(Request& request, const Walk& walk, const std::string& path, u32 flags) {
  const FilePtr file = file_opened_here(walk, path, flags);
  file->setting = walk.setting;
  const Block text(walk.setting, &walk.setting->text);
  file->deferred = {0, text->size(), {text}};
  if (!table_of(request).await_prompt_changes(request.may_block)) return Verdict::needs_worker();
  const std::optional<HomeFd> fd = table_of(request).open(file, (flags & O_CLOEXEC) != 0);
  return fd ? Verdict::answer(fd->value) : Verdict::forward();
}

// Home may find another file under that name, so the host must have all bytes of this one. They then go into a memfd,
// to which the program's limit of a file's size applies.
Verdict open_here(Request& request, const PathArguments& arguments, const Walk& walk, u32 flags) {
  const struct statx& status = walk.attributes.status;
  const bool is_file = S_ISREG(status.stx_mode);
  const u64 size = is_file ? status.stx_size : 0;
  if (!walk.is_stable() || walk.attributes.read_error != 0 || (!is_file && !S_ISDIR(status.stx_mode)) ||
      size > request.guest().cache.names.membership().value_or(Membership()).size_limit ||
      request.guest().cache.shared->contended().has_parent_of(walk.node->path))
    return Verdict::forward();
  Contents& contents = request.guest().cache.contents;
  const bool is_small = !is_file || size <= request.guest().cache.prefetcher.bytes_at_once(*walk.node);
  std::optional<Blocks> content =
      is_small ? contents.read(walk.node, {0, size}, request.may_block) : contents.if_all_here(*walk.node);
  if (!content && !request.may_block) return Verdict::needs_worker();
  const std::shared_ptr<const Fd> stored = is_small || content ? nullptr : contents.stored_or_expected(walk.node);
  if (!content && !stored) return Verdict::forward();
  const FilePtr file = file_opened_here(walk, walk.node->path, flags);
  file->is_plain = is_file;
  file->is_local = walk.attributes.is_shared == 0;
  file->has_name_of_open = true;
  file->mount_id = status.stx_mnt_id;
  file->deferred = {walk.attributes.generation, size, std::move(content).value_or(Blocks()), stored,
                    arguments.origin()};
  if ((is_file && needs_worker_to_delegate(request)) || !table_of(request).await_prompt_changes(request.may_block))
    return Verdict::needs_worker();
  const std::optional<HomeFd> fd = table_of(request).open(file, (flags & O_CLOEXEC) != 0);
  if (!fd) return Verdict::forward();
  Verdict verdict = Verdict::answer(fd->value);
  if (is_file && !is_access_time_due(request, walk))
    delegate_file(request, *fd, walk, {.next_bytes = size + 1}, &verdict);
  return verdict;
}

constexpr std::string_view kNullDevice = "/dev/null";

// The tree has no devices. Scripts open this one for each command, so what home has last opened is an observation.
Verdict open_null_device(Request& request, u32 flags) {
  GuestCache& cache = request.guest().cache;
  DescriptorTable::Locked locked = cache.descriptors.lock(nullptr);
  const auto last = cache.null_opens.find(flags);
  if (last == cache.null_opens.end() || !cache.news().holds(last->second.seen)) return Verdict::forward();
  const auto file = std::make_shared<OpenFile>(OpenFile{last->second.facts});
  file->note_described(last->second.seen);
  locked.lock.unlock();
  file->path = kNullDevice;
  file->sharing = Sharing::none;
  file->knows_flags = true;
  file->deferred = OpenFile::Deferred();
  const std::optional<HomeFd> fd = cache.descriptors.open(file, (flags & O_CLOEXEC) != 0);
  return fd ? Verdict::answer(fd->value) : Verdict::forward();
}

// Returns true if the last such open has found the same.
bool note_null_device(const Request& request, const OpenFile& file) {
  constexpr size_t kMostKinds = 16;
  GuestCache& cache = request.guest().cache;
  const DescriptorTable::Locked locked = cache.descriptors.lock(nullptr);
  if (cache.null_opens.size() > kMostKinds) cache.null_opens.clear();
  GuestCache::NullOpen& last = cache.null_opens[request.opening->flags];
  const bool is_same = std::ranges::equal(bytes_of(last.facts.status), bytes_of(file.status));
  last = {FileFacts(file), request.asked.answered(is_same ? 0 : 1)};
  return is_same;
}

}  // namespace

Verdict unless_found(const Walk& walk) {
  if (walk.outcome == Outcome::miss) return Verdict::needs_worker();
  return walk.outcome == Outcome::error ? Verdict::answer(-walk.error) : Verdict::forward();
}

Walk walk_to(Request& request, const FilePtr& file, Need need) {
  DescriptorTable::Locked locked = table_of(request).lock(file);
  return file && file->may_be_in_tree() ? find_in_tree(request, std::move(locked), need) : Walk();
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
  const Walk walk = arguments.look_up_file_or_setting(lookup);
  if (lookup.follows && nr != SYS_statx && walk.node) delegate_name(request, arguments.path(), walk);
  return answer_stat(request, walk, buffer);
}

// LibreOffice asks this before each open.
Verdict stat_file_system(Request& request) {
  const PathArguments arguments(request);
  const Walk walk = is_installed_file(arguments.path()) && request.args[1] != 0 ? arguments.look_up({}) : Walk();
  const struct statx& status = walk.attributes.status;
  if (!walk.is_stable() || status.stx_mnt_id == 0 || !is_installed_file(walk.node->path)) return unless_found(walk);
  return repeat_answer(request, {SYS_statfs, status.stx_mnt_id, device_of(status), table_of(request).space_changes()});
}

// Whether a file may be written also depends on flags whose change raises no event.
Verdict access(Request& request) {
  const PathArguments arguments(request);
  const auto mode = static_cast<u32>(arguments.behind(1));
  const u32 flags = request.row.nr == SYS_faccessat2 ? static_cast<u32>(request.args[3]) : 0;
  if ((mode & ~(R_OK | W_OK | X_OK)) != 0 || (flags & ~AT_EACCESS) != 0) return Verdict::forward();
  const Walk walk = mode == F_OK ? arguments.look_up_file_or_setting({}) : arguments.look_up({});
  if (walk.outcome != Outcome::found) return unless_found(walk);
  if ((mode & W_OK) != 0 || (mode != F_OK && !walk.is_stable())) return Verdict::forward();
  const int read_error = (mode & R_OK) != 0 ? walk.attributes.read_error : 0;
  return Verdict::answer(-(read_error != 0 || (mode & X_OK) == 0 ? read_error : walk.attributes.execute_error));
}

// Kernels differ in whether they look at the attribute's name or at the path first.
Verdict get_xattr(Request& request) {
  std::string name;
  if (request.memory.read_string(GuestAddr{request.args[1]}, &name, XATTR_NAME_MAX) != 0) return Verdict::forward();
  const auto index = static_cast<size_t>(std::ranges::find(kCommonXattrs, name) - kCommonXattrs.begin());
  if (index == kCommonXattrs.size()) return Verdict::forward();
  const Walk walk = walk_for_xattrs(request);
  return walk.is_stable() && walk.attributes.xattrs.lacks(index) ? Verdict::answer(-ENODATA) : unless_found(walk);
}

Verdict list_xattrs(Request& request) {
  const Walk walk = walk_for_xattrs(request);
  return walk.is_stable() && walk.attributes.xattrs.is_list_empty() ? Verdict::answer(0) : unless_found(walk);
}

Verdict read_link(Request& request) {
  const PathArguments arguments(request);
  const auto room = static_cast<i32>(arguments.behind(2));
  if (room == 0 && request.args[3] == direct::kMark && request.row.nr == SYS_readlink)
    return real_path(request, arguments);
  if (room <= 0) return Verdict::forward();
  // Compilers find their libraries by this link, and Nim's asks for each. It is gone once the first thread has ended.
  if (arguments.path() == "/proc/self/exe" && arguments.behind(1) != 0 &&
      request.guest().thread(request.guest().home_pid))
    return repeat_answer(request, {SYS_readlink, static_cast<u64>(room)});
  if (const std::optional<NameRef> name = name_behind_link(request, arguments.path())) {
    const Walk walk = request.guest().cache.look_up({.start = name}, request.may_block);
    if (walk.outcome == Outcome::miss) return Verdict::needs_worker();
    return walk.is_stable() ? answer_link(request, arguments, walk.node->path) : Verdict::forward();
  }
  const Walk walk = arguments.look_up({.follows = false});
  if (walk.outcome != Outcome::found) return unless_found(walk);
  if (walk.node->depth() == 1) publish_realpath(request);  // This is how realpath begins.
  if (!S_ISLNK(walk.attributes.status.stx_mode)) return Verdict::answer(-EINVAL);
  return answer_link(request, arguments, walk.node->target);
}

Verdict get_cwd(Request& request) {
  const Walk walk = request.guest().cache.look_up({}, request.may_block);
  if (walk.outcome != Outcome::found) return unless_found(walk);
  const std::string& path = walk.node->path;
  if (request.args[1] <= path.size()) return Verdict::answer(-ERANGE);
  return answer_with(request, request.args[0], Argument::text(path).input, std::ssize(path) + 1);
}

// Home executes it, and the tree tells where that leads.
Verdict change_cwd(Request& request) {
  const FilePtr file = request.row.nr == SYS_fchdir ? table_of(request).find(request.fd_arg(0)).file : nullptr;
  const Walk walk = request.row.nr == SYS_fchdir ? walk_to_start(request, file) : PathArguments(request).look_up({});
  if (walk.outcome == Outcome::found) request.new_cwd = {walk.node, walk.detours};
  return unless_found(walk);
}

// An open fails with EMFILE before it looks at its path.
Verdict open(Request& request) {
  constexpr u32 kOfNoAccount = O_CLOEXEC | O_NOCTTY | O_NONBLOCK | O_NOFOLLOW | O_DIRECTORY | kLargeFile;
  const PathArguments arguments(request);
  const auto flags = static_cast<u32>(arguments.behind(1));
  if (handlers::opens_ledger(request, arguments.path(), flags)) return Verdict::answer(-ENOENT);
  const bool may_post = request.guest().can_post();
  const bool wants_directory = (flags & O_DIRECTORY) != 0;
  const Lookup lookup{.follows = (flags & O_NOFOLLOW) == 0,
                      .need = may_post && !wants_directory ? Need::content : Need::nothing};
  // Programs use O_PATH to be safe from renames, so only home opens those. The lookup tells where paths from it start.
  const bool is_path = wants_directory && (flags & ~kOfNoAccount) == O_PATH;
  Walk walk = (flags & ~kOfNoAccount) == O_RDONLY || is_path ? arguments.look_up_file_or_setting(lookup) : Walk();
  // The recursive globs of Python and bash try to list each file, and `grep -r` tries to open each link.
  if (const mode_t mode = walk.attributes.status.stx_mode;
      walk.outcome == Outcome::found && (S_ISLNK(mode) || (wants_directory && S_ISREG(mode))))
    walk = {.outcome = Outcome::error, .error = wants_directory ? ENOTDIR : ELOOP};
  if (walk.outcome == Outcome::miss || (walk.outcome == Outcome::error && table_of(request).free_number()))
    return unless_found(walk);
  if (!may_post || !arguments.is_read()) return Verdict::forward();
  const bool is_for_home = is_path || request.completes_checkpoint || request.guest().cache.names.is_confined();
  Verdict verdict = is_for_home                       ? Verdict::forward()
                    : arguments.path() == kNullDevice ? open_null_device(request, flags)
                    : walk.setting                    ? open_setting(request, walk, arguments.path(), flags)
                                                      : open_here(request, arguments, walk, flags);
  if (verdict.kind != Verdict::Kind::forward) return verdict;
  request.opening = std::make_unique<Opening>(
      Opening{arguments.directory(), arguments.path(), flags, static_cast<u32>(arguments.behind(2)), walk});
  return Verdict::forward();
}

void after_open(Request& request, HomeFd fd) {
  const Opening& opening = *request.opening;
  const auto file = std::make_shared<OpenFile>();
  file->take_description(request.guest().cache.quota_free.complete(opening.described));
  // To find the very version that the tree has is no news.
  const auto version = [](const struct stat& s) {
    return std::tuple(s.st_dev, s.st_ino, s.st_mode, s.st_nlink, s.st_size, s.st_ctim.tv_sec, s.st_ctim.tv_nsec);
  };
  // With times in whole seconds, a new file may have the inode and all else of the one that it has replaced.
  const bool is_version_unique = file->status.st_ctim.tv_nsec != 0 || opening.expected.attributes.is_settled != 0;
  request.is_quiet = opening.expected.is_stable() && opening.expected.attributes.is_shared == 0 && is_version_unique &&
                     version(file->status) == version(stat_of(opening.expected.attributes.status));
  if (opening.path == kNullDevice && file->type == FileType::null) request.is_quiet = note_null_device(request, *file);
  file->note_described(request.asked.answered(request.is_quiet ? 0 : 1));
  if (opening.expected.node) file->path = opening.expected.node->path;
  if (request.may_open_proc_file) {
    const std::string own = proc_file(request.guest().home_pid.value, "");
    const std::string directory = opening.path.substr(0, opening.path.rfind('/') + 1);
    if (directory == "/proc/self/" || directory == own) file->path = own + opening.path.substr(directory.size());
  }
  if (file->type == FileType::file || file->type == FileType::directory) {
    file->sharing = Sharing::none;
    file->offset = 0;
  }
  file->is_created = (opening.flags & (O_CREAT | O_EXCL)) == (O_CREAT | O_EXCL);
  if ((opening.flags & O_CREAT) != 0) request.guest().cache.prefetcher.on_creation();
  if (file->is_writable()) file->late = LateError::of(opening.path);
  request.at_home->has_opened(fd, file, (opening.flags & O_CLOEXEC) != 0);
}

// Programs make sure of a directory before each output. Asking the tree must cost no wait, because the name may be new.
// On a server a directory may be a lock.
Verdict make_directory(Request& request) {
  const bool may_block = std::exchange(request.may_block, false);
  const Walk walk = PathArguments(request).look_up({.follows = false});
  request.may_block = may_block;
  return walk.outcome == Outcome::found && walk.attributes.is_shared == 0 ? Verdict::answer(-EEXIST)
                                                                          : Verdict::forward();
}

// The C library tries nscd twice before it looks up a user, a group or a host. Outside /run a socket's name is mostly
// new, and asking the tree for it would only add a wait.
Verdict connect(Request& request) {
  if (const auto file = table_of(request).find(request.fd_arg(0)); !file || !file->is_unused_socket())
    return Verdict::forward();
  sockaddr_un address{};
  const auto bytes = static_cast<u32>(request.args[2]);
  if (bytes > sizeof address || !request.memory.read(GuestAddr{request.args[1]}, &address, bytes))
    return Verdict::forward();
  const std::string path(std::begin(address.sun_path), std::ranges::find(address.sun_path, '\0'));
  if (address.sun_family != AF_UNIX || (!path.starts_with("/run/") && !path.starts_with("/var/run/")))
    return Verdict::forward();
  return unless_found(request.guest().cache.look_up({.path = path}, request.may_block));
}

// Shells look for a program by trying to execute it in each directory.
Verdict exec(Request& request) {
  if (request.row.nr != SYS_execve) return Verdict::forward();
  const Walk walk = PathArguments(request).look_up({});
  request.path_exists = walk.outcome == Outcome::found;
  return unless_found(walk);
}

}  // namespace omig::host::cached
