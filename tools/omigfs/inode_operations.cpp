// SPDX-License-Identifier: Apache-2.0
// Each handler answers its request and returns 0, or returns an error for `serve` to send. No name or attribute gets a
// lifetime, because the kernel would share what it has cached among all users, whatever their rights.
#include "tools/omigfs/inode_operations.h"

#include <fcntl.h>

#include <climits>
#include <thread>

#include "tools/omigfs/inode_table.h"

namespace omig::tree {
namespace {

struct Mounted {
  PathOperations paths;
  InodeTable inodes;
};
Mounted* mounted = nullptr;  // It is set before the mount.

}  // namespace

// A request for its inode may still be using it when the kernel releases it.
struct OpenFile {
  OpenFile(std::string opened_path, const fuse_file_info& opened) : path(std::move(opened_path)), info(opened) {}
  OpenFile(const OpenFile&) = delete;
  OpenFile& operator=(const OpenFile&) = delete;
  ~OpenFile() { mounted->paths.release(path.c_str(), &info); }

  int get_status(struct stat* into) { return mounted->paths.getattr(path.c_str(), into, &info); }

  const std::string path;
  fuse_file_info info;
};

namespace {

using FilePtr = std::shared_ptr<OpenFile>;
using Listing = std::vector<std::pair<std::string, mode_t>>;

template <typename T>
T& handle_in(const fuse_file_info* file) {
  return *reinterpret_cast<T*>(file->fh);
}

std::string path_in(fuse_ino_t directory, const char* name) {
  const std::string path = mounted->inodes.path_of(directory);
  return path.empty() ? "" : (path == "/" ? path : path + '/') + name;
}

template <typename Lock, typename Work>
int with_lock(fuse_ino_t id, const Work& work) {
  constexpr std::chrono::milliseconds kPatience{100}, kForOthers{10};
  const auto renames = mounted->inodes.rename_lock(id);
  for (;; std::this_thread::sleep_for(kForOthers)) {
    if (const Lock lock = renames->try_for<Lock>(kPatience)) return work();
    if (is_caller_killed()) return -EINTR;
  }
}

// Calls `use` with the path of an inode, or of a name in it. No rename of a directory by this node comes between.
template <typename Use>
int with_path(fuse_ino_t id, const char* name, const Use& use) {
  return with_lock<RenameLock::Shared>(id, [&] {
    const std::string path = name != nullptr ? path_in(id, name) : mounted->inodes.path_of(id);
    return path.empty() ? -ESTALE : use(path.c_str());
  });
}

FilePtr callers_open_file(fuse_ino_t id) {
  if (!mounted->inodes.is_open(id)) return nullptr;
  const Caller& who = caller();
  return mounted->inodes.open_file(id, &who);
}

// Calls `use` with the caller's open file of the inode, because that may have lost its name and be meant as
// /proc/self/fd/N. The path serves if there is none, or if its connection has ended.
template <typename Use>
int with_file_or_path(fuse_ino_t id, const Use& use) {
  const FilePtr file = callers_open_file(id);
  const int status = file ? use(file->path.c_str(), &file->info) : -EIO;
  return status != -EIO ? status : with_path(id, nullptr, [&](const char* path) { return use(path, nullptr); });
}

// Opens the path, or else `earlier` again, and calls `use` with the result.
template <typename Use>
int with_new_open(const char* path, const fuse_file_info* earlier, fuse_file_info info, const Use& use) {
  info.fh = earlier != nullptr ? earlier->fh : 0;
  const int status = mounted->paths.open(path, &info);
  return status != 0 ? status : use(std::make_shared<OpenFile>(path, info));
}

int status_by_path(fuse_ino_t id, const char* path, struct stat* into) {
  const int status = mounted->paths.getattr(path, into, nullptr);
  return status == 0 && !mounted->inodes.bind(id, *into) ? -ESTALE : status;
}

// A change by path must not hit the replacement of an open file, which may be meant as /proc/self/fd/N.
int check_path(fuse_ino_t id, const char* path) {
  struct stat found{};
  return mounted->inodes.is_open(id) ? status_by_path(id, path, &found) : 0;
}

// Lets `make` create the name, and answers with what is there.
template <typename Make>
int reply_with_entry(fuse_ino_t directory, const char* name, const Make& make) {
  return with_path(directory, name, [&](const char* path) {
    fuse_entry_param entry{};
    int status = make(path);
    if (status == 0) status = mounted->paths.getattr(path, &entry.attr, nullptr);
    if (status != 0) return status;
    entry.ino = mounted->inodes.enter({directory, name}, entry.attr);
    if (fuse_reply_entry(current_request, &entry) != 0) mounted->inodes.forget(entry.ino, 1);
    return 0;
  });
}

int reply_with_status(int status) {
  if (status == 0) fuse_reply_err(current_request, 0);
  return status;
}

int look_up(fuse_ino_t directory, const char* name) {
  return reply_with_entry(directory, name, [](const char*) { return 0; });
}

// `fstat` names no open file, and its descriptor may have been opened by another user.
int get_attributes(fuse_ino_t id, fuse_file_info* named) {
  struct stat found{};
  int status = named != nullptr ? handle_in<FilePtr>(named)->get_status(&found)
                                : with_file_or_path(id, [&](const char* path, fuse_file_info* file) {
                                    return file != nullptr ? mounted->paths.getattr(path, &found, file)
                                                           : status_by_path(id, path, &found);
                                  });
  const FilePtr any = status == -ESTALE || status == -ENOENT ? mounted->inodes.open_file(id) : nullptr;
  if (any && any->get_status(&found) == 0) status = 0;
  if (status == 0) fuse_reply_attr(current_request, &found, 0);
  return status;
}

int change(const char* path, fuse_file_info* file, const struct stat& wanted, int which) {
  const auto has = [&](int flags) { return (which & flags) != 0; };
  const auto time = [&](timespec given, int set, int now) {
    return has(now) ? timespec{0, UTIME_NOW} : has(set) ? given : timespec{0, UTIME_OMIT};
  };
  const std::array times{time(wanted.st_atim, FUSE_SET_ATTR_ATIME, FUSE_SET_ATTR_ATIME_NOW),
                         time(wanted.st_mtim, FUSE_SET_ATTR_MTIME, FUSE_SET_ATTR_MTIME_NOW)};
  const fuse_operations& paths = mounted->paths;
  int status = has(FUSE_SET_ATTR_MODE) ? paths.chmod(path, wanted.st_mode, file) : 0;
  if (status == 0 && has(FUSE_SET_ATTR_UID | FUSE_SET_ATTR_GID))
    status = paths.chown(path, has(FUSE_SET_ATTR_UID) ? wanted.st_uid : UINT32_MAX,
                         has(FUSE_SET_ATTR_GID) ? wanted.st_gid : UINT32_MAX, file);
  if (status == 0 && has(FUSE_SET_ATTR_SIZE)) status = paths.truncate(path, wanted.st_size, file);
  if (status == 0 && has(FUSE_SET_ATTR_ATIME | FUSE_SET_ATTR_MTIME)) status = paths.utimens(path, times.data(), file);
  return status;
}

// Only `ftruncate` names its open file. For a `truncate` the caller's may be read-only.
int set_attributes(fuse_ino_t id, struct stat* wanted, int which, fuse_file_info* named) {
  const auto change_open = [&](const FilePtr& file) { return change(file->path.c_str(), &file->info, *wanted, which); };
  const auto change_unnamed = [&](const char* path, fuse_file_info* file) {
    if (file != nullptr && (which & FUSE_SET_ATTR_SIZE) != 0)
      return with_new_open(path, file, {.flags = O_WRONLY}, change_open);
    const int checked = file == nullptr ? check_path(id, path) : 0;
    return checked != 0 ? checked : change(path, file, *wanted, which);
  };
  const int status = named != nullptr ? change_open(handle_in<FilePtr>(named)) : with_file_or_path(id, change_unnamed);
  return status != 0 ? status : get_attributes(id, named);
}

int read_link(fuse_ino_t id) {
  std::string target(PATH_MAX + 1, '\0');
  const int status = with_path(
      id, nullptr, [&](const char* path) { return mounted->paths.readlink(path, target.data(), target.size()); });
  if (status == 0) fuse_reply_readlink(current_request, target.c_str());
  return status;
}

int make_node(fuse_ino_t directory, const char* name, mode_t mode, dev_t) {
  return reply_with_entry(directory, name, [&](const char* path) {
    fuse_file_info file{.flags = O_WRONLY | O_CREAT | O_EXCL};
    const int status = S_ISREG(mode) ? mounted->paths.create(path, mode, &file) : -ENOSYS;
    return status != 0 ? status : mounted->paths.release(path, &file);
  });
}

int make_directory(fuse_ino_t directory, const char* name, mode_t mode) {
  return reply_with_entry(directory, name, [&](const char* path) { return mounted->paths.mkdir(path, mode); });
}

int make_symlink(const char* target, fuse_ino_t directory, const char* name) {
  return reply_with_entry(directory, name, [&](const char* path) { return mounted->paths.symlink(target, path); });
}

int link_file(fuse_ino_t id, fuse_ino_t directory, const char* name) {
  return reply_with_entry(directory, name, [&](const char* path) {
    const std::string from = mounted->inodes.path_of(id);
    const int checked = from.empty() ? -ENOENT : check_path(id, from.c_str());
    return checked != 0 ? checked : mounted->paths.link(from.c_str(), path);
  });
}

template <auto Operation>
int remove_entry(fuse_ino_t directory, const char* name) {
  return reply_with_status(with_path(directory, name, [&](const char* path) {
    const int status = (mounted->paths.*Operation)(path);
    if (status == 0) mounted->inodes.remove({directory, name});
    return status;
  }));
}

int rename_entry(fuse_ino_t directory, const char* name, fuse_ino_t new_directory, const char* new_name, u32 flags) {
  const InodeTable::Entry source{directory, name}, target{new_directory, new_name};
  const auto rename = [&] {
    const std::string from = path_in(directory, name), to = path_in(new_directory, new_name);
    const int status = from.empty() || to.empty() ? -ESTALE : mounted->paths.rename(from.c_str(), to.c_str(), flags);
    if (status == 0) mounted->inodes.rename(source, target, (flags & RENAME_EXCHANGE) != 0);
    return reply_with_status(status);
  };
  return mounted->inodes.is_directory(source) || mounted->inodes.is_directory(target)
             ? with_lock<RenameLock::Exclusive>(directory, rename)
             : with_lock<RenameLock::Shared>(directory, rename);
}

// `reply` answers with the open file, and returns 0 if the kernel has taken it.
template <typename Reply>
int hand_over(fuse_ino_t id, const struct stat& found, const FilePtr& file, const Reply& reply) {
  if (!mounted->inodes.add_open(id, found, caller(), file)) return -ESTALE;  // The kernel looks the name up again.
  fuse_file_info answer = file->info;
  answer.fh = reinterpret_cast<u64>(new FilePtr(file));
  if (reply(&answer) != 0) delete &handle_in<FilePtr>(&answer);
  return 0;
}

int open_file(fuse_ino_t id, fuse_file_info* asked) {
  constexpr int kForExec = 0x20;  // With this __FMODE_EXEC, the kernel will map the file with the size from its lookup.
  constexpr int kMostTries = 3;   // Another request may open the inode meanwhile, and find another file.
  const bool truncates = (asked->flags & O_TRUNC) != 0;
  const auto reply = [&](const FilePtr& file) {
    struct stat found{};
    if (const int status = file->get_status(&found); status != 0) return status;
    if ((asked->flags & kForExec) != 0 && !mounted->inodes.stands_for(id, found)) return -ESTALE;
    return hand_over(id, found, file, [](fuse_file_info* answer) { return fuse_reply_open(current_request, answer); });
  };
  int status = -ESTALE;
  for (int tries = truncates ? 1 : kMostTries; tries > 0 && status == -ESTALE; --tries)
    status = with_file_or_path(id, [&](const char* path, fuse_file_info* earlier) {
      const int checked = truncates && earlier == nullptr ? check_path(id, path) : 0;
      return checked != 0 ? checked : with_new_open(path, earlier, *asked, reply);
    });
  return status;
}

int create_file(fuse_ino_t directory, const char* name, mode_t mode, fuse_file_info* asked) {
  return with_path(directory, name, [&](const char* path) {
    if (const int status = mounted->paths.create(path, mode, asked); status != 0) return status;
    const auto file = std::make_shared<OpenFile>(path, *asked);
    fuse_entry_param entry{};
    if (const int status = file->get_status(&entry.attr); status != 0) return status;
    entry.ino = mounted->inodes.enter({directory, name}, entry.attr);
    int refusal = -1;
    const int status = hand_over(entry.ino, entry.attr, file, [&](fuse_file_info* answer) {
      return refusal = fuse_reply_create(current_request, &entry, answer);
    });
    if (refusal != 0) mounted->inodes.forget(entry.ino, 1);
    return status;
  });
}

int read_bytes(fuse_ino_t, size_t size, off_t from, fuse_file_info* named) {
  OpenFile& file = *handle_in<FilePtr>(named);
  const auto bytes = std::make_unique_for_overwrite<char[]>(size);
  const int got = mounted->paths.read(file.path.c_str(), bytes.get(), size, from, &file.info);
  if (got >= 0) fuse_reply_buf(current_request, bytes.get(), got);
  return std::min(got, 0);
}

int write_bytes(fuse_ino_t, const char* data, size_t size, off_t from, fuse_file_info* named) {
  const OpenFile& file = *handle_in<FilePtr>(named);
  fuse_file_info info = file.info;
  info.flags = named->flags;
  const int written = mounted->paths.write(file.path.c_str(), data, size, from, &info);
  if (written >= 0) fuse_reply_write(current_request, written);
  return std::min(written, 0);
}

int flush_file(fuse_ino_t, fuse_file_info* named) {
  OpenFile& file = *handle_in<FilePtr>(named);
  return reply_with_status(mounted->paths.flush(file.path.c_str(), &file.info));
}

int sync_file(fuse_ino_t, int only_data, fuse_file_info* named) {
  OpenFile& file = *handle_in<FilePtr>(named);
  return reply_with_status(mounted->paths.fsync(file.path.c_str(), only_data, &file.info));
}

template <typename T>
int release(fuse_ino_t, fuse_file_info* named) {
  delete &handle_in<T>(named);
  return reply_with_status(0);
}

int open_directory(fuse_ino_t, fuse_file_info* asked) {
  asked->fh = reinterpret_cast<u64>(new Listing);
  if (fuse_reply_open(current_request, asked) != 0) delete &handle_in<Listing>(asked);
  return 0;
}

int add_to_listing(void* listing, const char* name, const struct stat* status, off_t, fuse_fill_dir_flags) {
  static_cast<Listing*>(listing)->emplace_back(name, status != nullptr ? status->st_mode : 0);
  return 0;
}

int read_directory(fuse_ino_t id, size_t size, off_t from, fuse_file_info* named) {
  auto& listing = handle_in<Listing>(named);
  if (from == 0 || listing.empty()) {
    listing.clear();
    const int status = with_path(id, nullptr, [&](const char* path) {
      return mounted->paths.readdir(path, &listing, add_to_listing, 0, nullptr, {});
    });
    if (status != 0) return status;
  }
  std::string bytes(size, '\0');
  size_t used = 0;
  for (auto at = static_cast<size_t>(from); at < listing.size(); ++at) {
    const struct stat status{.st_ino = UINT32_MAX, .st_mode = listing[at].second};
    const size_t needed = fuse_add_direntry(current_request, bytes.data() + used, size - used,
                                            listing[at].first.c_str(), &status, static_cast<off_t>(at + 1));
    if (needed > size - used) break;
    used += needed;
  }
  fuse_reply_buf(current_request, bytes.data(), used);
  return 0;
}

int get_space(fuse_ino_t id) {
  struct statvfs space{};
  const int status = with_file_or_path(
      id, [&](const char* path, fuse_file_info* file) { return mounted->paths.get_space(path, &space, file); });
  if (status == 0) fuse_reply_statfs(current_request, &space);
  return status;
}

int check_access(fuse_ino_t id, int mode) {
  return reply_with_status(with_file_or_path(
      id, [&](const char* path, fuse_file_info* file) { return mounted->paths.check_access(path, mode, file); }));
}

void forget(fuse_req_t request, fuse_ino_t id, u64 lookups) {
  mounted->inodes.forget(id, lookups);
  fuse_reply_none(request);
}

template <auto Handler, typename... Arguments>
void serve(fuse_req_t request, Arguments... arguments) {
  current_request = request;
  current_caller.reset();
  if (const int status = guarded([&] { return Handler(arguments...); }); status != 0) fuse_reply_err(request, -status);
}

}  // namespace

fuse_lowlevel_ops by_inodes(const PathOperations& by_paths) {
  mounted = new Mounted{by_paths, {}};
  return {.lookup = serve<look_up>,
          .forget = forget,
          .getattr = serve<get_attributes>,
          .setattr = serve<set_attributes>,
          .readlink = serve<read_link>,
          .mknod = serve<make_node>,
          .mkdir = serve<make_directory>,
          .unlink = serve<remove_entry<&fuse_operations::unlink>>,
          .rmdir = serve<remove_entry<&fuse_operations::rmdir>>,
          .symlink = serve<make_symlink>,
          .rename = serve<rename_entry>,
          .link = serve<link_file>,
          .open = serve<open_file>,
          .read = serve<read_bytes>,
          .write = serve<write_bytes>,
          .flush = serve<flush_file>,
          .release = serve<release<FilePtr>>,
          .fsync = serve<sync_file>,
          .opendir = serve<open_directory>,
          .readdir = serve<read_directory>,
          .releasedir = serve<release<Listing>>,
          .statfs = serve<get_space>,
          .access = serve<check_access>,
          .create = serve<create_file>};
}

}  // namespace omig::tree
