// SPDX-License-Identifier: Apache-2.0
#include "lib/mfs/exported_files.h"

#include <dirent.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>

#include <algorithm>
#include <bit>
#include <climits>
#include <filesystem>

#include "lib/os/proc.h"

namespace omig::mfs {
namespace {

constexpr u64 kPassedFlags = O_ACCMODE | O_CREAT | O_EXCL | O_TRUNC | O_APPEND | O_SYNC;

Reply result_of(i64 result) { return {result < 0 ? -errno : result}; }

template <typename T>
Reply reply_with(const T& value) {
  return {0, {reinterpret_cast<const char*>(&value), sizeof value}};
}

Reply bytes_or_error(ssize_t got, std::string& bytes) {
  if (got < 0) return {-errno};
  bytes.resize(got);
  return {0, std::move(bytes)};
}

// FUSE takes a short reply for the end of the file, so a read that has stopped at a bad block must fail.
ssize_t read_up_to_end(int fd, std::span<char> bytes, off_t offset) {
  ssize_t done = 0;
  for (ssize_t got = 1; got != 0 && done < std::ssize(bytes); done += got)
    if (got = pread(fd, bytes.data() + done, bytes.size() - done, offset + done); got < 0) return got;
  return done;
}

std::string with_slash(const std::string& path) { return path.ends_with('/') ? path : path + '/'; }

bool is_canonical(const std::string& path) {
  const std::string whole = path + '/';
  return path == "/" || (path.starts_with('/') && !path.contains('\0') &&
                         std::ranges::none_of(std::array{"//", "/./", "/../"},
                                              [&](const char* part) { return whole.contains(part); }));
}

void add_entry(Reply* reply, u8 type, std::string_view name) {
  reply->data.append(1, static_cast<char>(1 + type)).append(name).push_back('\0');
}

Reply list_directory(const std::string& path) {
  const std::unique_ptr<DIR, int (*)(DIR*)> directory(opendir(path.c_str()), closedir);
  if (!directory) return {-errno};
  for (Reply reply; reply.data.size() <= kMostReplyBytes;) {
    errno = 0;
    const dirent* const entry = readdir(directory.get());
    if (entry == nullptr) return errno == 0 ? reply : Reply{-errno};
    add_entry(&reply, entry->d_type, entry->d_name);
  }
  return {-EOVERFLOW};
}

// The descriptor's name in /proc stands for the inode itself, even for a symbolic link.
Reply use_inode(int fd, const Call& call) {
  const std::string name = "/proc/self/fd/" + std::to_string(fd);
  const u64 first = call.args[0];
  struct stat status{};
  struct statvfs space{};
  switch (call.op) {
    case Op::stat: return fstat(fd, &status) == 0 ? reply_with(status) : Reply{-errno};
    case Op::space: return fstatvfs(fd, &space) == 0 ? reply_with(space) : Reply{-errno};
    case Op::list: return list_directory(name);
    case Op::access: return result_of(access(name.c_str(), static_cast<int>(first)));
    case Op::truncate: return result_of(truncate(name.c_str(), static_cast<off_t>(first)));
    case Op::set_mode: return result_of(chmod(name.c_str(), first));
    case Op::set_owner: return result_of(fchownat(fd, "", first, call.args[1], AT_EMPTY_PATH));
    case Op::set_times:
      return result_of(utimensat(AT_FDCWD, name.c_str(), std::bit_cast<std::array<timespec, 2>>(call.args).data(), 0));
    case Op::read_link: {
      std::string target(PATH_MAX, '\0');
      return bytes_or_error(readlinkat(fd, "", target.data(), target.size()), target);
    }
    default: return {-EINVAL};
  }
}

// Its ctime is not 0, because the file layer would take that for a directory that must not be cached.
Reply use_directory_above(const std::set<std::string>& names, const Call& call) {
  const struct stat status{
      .st_ino = std::hash<std::string>()(call.path), .st_nlink = 1, .st_mode = S_IFDIR | 0555, .st_ctim = {1, 0}};
  const struct statvfs space{};
  if (call.op == Op::stat) return reply_with(status);
  if (call.op == Op::space) return reply_with(space);
  if (call.op != Op::list) return {call.op == Op::access && (call.args[0] & W_OK) == 0 ? 0 : -EACCES};
  Reply reply;
  for (const char* const name : {".", ".."}) add_entry(&reply, DT_DIR, name);
  for (const std::string& name : names) add_entry(&reply, DT_DIR, name);
  return reply;
}

}  // namespace

ExportedFiles::ExportedFiles(std::string_view directories, bool only_versions) : only_versions_(only_versions) {
  for (const std::string_view each : split_at(directories, ':'))
    if (each.starts_with('/')) directories_.push_back(with_slash(std::filesystem::path(each).lexically_normal()));
  std::ranges::sort(directories_, std::greater());
}

// The export is opened anew each time, so that the rights of the directories above it count.
Fd ExportedFiles::open_inside(const std::string& path, u64 flags, u64 mode) const {
  const auto top = std::ranges::find_if(
      directories_, [whole = with_slash(path)](const std::string& each) { return whole.starts_with(each); });
  errno = ENOENT;
  const Fd start(top != directories_.end() ? open(top->c_str(), O_PATH | O_CLOEXEC) : -1);
  if (!start) return {};
  const open_how how{flags | O_NOFOLLOW | O_CLOEXEC, (flags & O_CREAT) != 0 ? mode & ALLPERMS : 0,
                     RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS | RESOLVE_NO_XDEV};
  return Fd(static_cast<int>(
      syscall(SYS_openat2, start.get(), path.size() > top->size() ? &path[top->size()] : ".", &how, sizeof how)));
}

std::set<std::string> ExportedFiles::names_towards_exports(const std::string& path) const {
  const std::string above = with_slash(path);
  std::set<std::string> names;
  for (const std::string& each : directories_)
    if (each != above && each.starts_with(above))
      names.insert(each.substr(above.size(), each.find('/', above.size()) - above.size()));
  return names;
}

// Opening a device may have an effect, so the type is looked at before, too.
Reply ExportedFiles::open_file(const Call& call) {
  const auto is_special = [](const Fd& fd) {
    struct stat status{};
    return fd && (fstat(fd.get(), &status) != 0 || !S_ISREG(status.st_mode));
  };
  if (is_special(open_inside(call.path, O_PATH))) return {-EACCES};
  const u64 flags = call.op == Op::open ? call.args[0] & kPassedFlags : O_RDONLY;
  File file{open_inside(call.path, flags | O_NONBLOCK | O_NOCTTY, call.args[1])};
  if (!file.fd) return {-errno};
  if (is_special(file.fd)) return {-EACCES};
  if (call.op == Op::open_version) {
    file.version = fingerprint(file.fd.get(), Proof::version);
    if (file.version.empty() || call.data.empty() ||
        fingerprint(file.fd.get(), static_cast<Proof>(call.args[0])) != call.data)
      return {-ESTALE};
  }
  return keep(std::move(file));
}

Reply ExportedFiles::keep(File file) {
  const u32 handle = 1 + file.fd.get();
  files_[handle] = std::move(file);
  return {handle};
}

int ExportedFiles::current_file(u32 handle) const {
  const auto found = files_.find(handle);
  if (found == files_.end()) return -1;
  const auto& [fd, version] = found->second;
  return version.empty() || version == fingerprint(fd.get(), Proof::version) ? fd.get() : -1;
}

Reply ExportedFiles::use_handle(const Call& call) {
  const auto found = files_.find(call.handle);
  if (found == files_.end()) return {-EBADF};
  const int fd = found->second.fd.get();
  const auto offset = static_cast<off_t>(call.args[0]);
  switch (call.op) {
    case Op::read: {
      std::string bytes(std::min(call.args[1], kMostTransferBytes), '\0');
      Reply reply = bytes_or_error(read_up_to_end(fd, bytes, offset), bytes);
      return current_file(call.handle) >= 0 ? std::move(reply) : Reply{-ESTALE};
    }
    case Op::write:
      if (const Appending wanted{call.args[1]}; wanted != Appending::as_opened)
        fcntl(fd, F_SETFL, O_NONBLOCK | (wanted == Appending::yes ? O_APPEND : 0));
      return result_of(pwrite(fd, call.data.data(), call.data.size(), offset));
    case Op::truncate: return result_of(ftruncate(fd, offset));
    case Op::sync: return result_of(fsync(fd));
    case Op::flush: {
      const int duplicate = fcntl(fd, F_DUPFD_CLOEXEC, 0);
      return result_of(duplicate < 0 ? fsync(fd) : close(duplicate));
    }
    case Op::open: {
      const auto flags = static_cast<int>(call.args[0] & kPassedFlags & ~(O_CREAT | O_EXCL));
      Fd again(open(("/proc/self/fd/" + std::to_string(fd)).c_str(), flags | O_NONBLOCK | O_CLOEXEC));
      return again ? keep({std::move(again)}) : Reply{-errno};
    }
    case Op::close: files_.erase(found); return {};
    default: return use_inode(fd, call);
  }
}

Reply ExportedFiles::change_entry(const Call& call) const {
  const auto open_parent = [&](const std::string& path) {
    return open_inside(std::filesystem::path(path).parent_path(), O_PATH | O_DIRECTORY);
  };
  const auto name_of = [](const std::string& path) { return &path[path.rfind('/') + 1]; };
  const Fd parent = open_parent(call.path);
  if (!parent) return {-errno};
  const char* const name = name_of(call.path);
  if (call.op == Op::make_directory) return result_of(mkdirat(parent.get(), name, call.args[0]));
  if (call.op == Op::remove) return result_of(unlinkat(parent.get(), name, static_cast<int>(call.args[0])));
  if (call.op == Op::symlink) return result_of(symlinkat(call.data.c_str(), parent.get(), name));
  if (!is_canonical(call.data)) return {-EINVAL};
  const Fd other = open_parent(call.data);
  if (!other) return {-errno};
  if (call.op == Op::link) return result_of(linkat(parent.get(), name, other.get(), name_of(call.data), 0));
  return result_of(renameat2(parent.get(), name, other.get(), name_of(call.data), call.args[0]));
}

Reply ExportedFiles::execute(const Call& call) {
  if (only_versions_ && call.op != Op::open_version && call.op != Op::read && call.op != Op::close) return {-EPERM};
  if (call.handle != 0) return use_handle(call);
  if (!is_canonical(call.path)) return {-EINVAL};
  if (call.op == Op::open || call.op == Op::open_version) return open_file(call);
  if (call.op >= Op::make_directory && call.op <= Op::rename) return change_entry(call);
  if (const Fd inode = open_inside(call.path, O_PATH)) return use_inode(inode.get(), call);
  const int error = errno;
  const std::set<std::string> names = names_towards_exports(call.path);
  return names.empty() ? Reply{-error} : use_directory_above(names, call);
}

}  // namespace omig::mfs
