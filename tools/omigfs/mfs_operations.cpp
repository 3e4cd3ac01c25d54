// SPDX-License-Identifier: Apache-2.0
#include "tools/omigfs/mfs_operations.h"

#include <dirent.h>

#include <bit>
#include <cstring>

#include "tools/omigfs/mfs_nodes.h"

namespace omig::tree {
namespace {

using mfs::Op;

constexpr std::string_view kTop = "/mfs";

struct Mounted {
  fuse_operations others;
  std::string point;
  MfsNodes nodes;
};
Mounted* mounted = nullptr;  // It is set before the mount.

struct RemoteFile {
  std::shared_ptr<mfs::Connection> connection;
  u32 handle = 0;
  bool is_read_only = false;
};

// "/mfs/3/a/b" has the node "3" and the path "/a/b". Both are empty for "/mfs" and outside it.
struct Location {
  explicit Location(const char* whole) {
    std::string_view rest = whole;
    is_in_mfs = rest.starts_with(kTop) && (rest == kTop || rest[kTop.size()] == '/');
    if (!is_in_mfs || rest == kTop) return;
    rest.remove_prefix(kTop.size() + 1);
    node = rest.substr(0, rest.find('/'));
    path = rest == node ? "/" : rest.substr(node.size());
  }
  bool is_remote() const { return path.size() > 1; }
  std::string root_of_node() const { return mounted->point + std::string(kTop) + "/" + node; }

  bool is_in_mfs = false;
  std::string node, path;
};

RemoteFile* remote_file(const fuse_file_info* file) {
  return file != nullptr ? reinterpret_cast<RemoteFile*>(file->fh) : nullptr;
}

mfs::Reply call_node(const Location& at, mfs::Call call, const fuse_file_info* file = nullptr) {
  if (at.node.empty()) return {-EACCES};
  if (const RemoteFile* const open = remote_file(file)) {
    call.handle = open->handle;
    return open->connection->call(call, is_caller_killed);
  }
  int error = EIO;
  const auto connection = mounted->nodes.connect(at.node, caller(), &error);
  call.path = at.path;
  return connection ? connection->call(call, is_caller_killed) : mfs::Reply{-error};
}

int status_of(const char* path, mfs::Call call, const fuse_file_info* file = nullptr) {
  return static_cast<int>(std::min<i64>(call_node(Location(path), std::move(call), file).result, 0));
}

template <typename T>
int copy_reply(const mfs::Reply& reply, T* into) {
  if (reply.result < 0 || reply.data.size() != sizeof *into)
    return reply.result < 0 ? static_cast<int>(reply.result) : -EIO;
  std::memcpy(into, reply.data.data(), sizeof *into);
  return 0;
}

// No node is asked, so that a dead one does not hold up a listing. The file layer caches nothing whose ctime is 0.
int get_own_attributes(const Location& at, struct stat* into) {
  *into = {.st_nlink = 1, .st_mode = S_IFDIR | 0555, .st_ctim = {at.node == "here" ? 0 : 1, 0}};
  if (at.node.empty()) return 0;
  const auto names = mounted->nodes.names();
  const auto found = names->find(at.node);
  if (found == names->end()) return -ENOENT;
  if (found->second == at.node) return 0;
  into->st_mode = S_IFLNK | 0777;
  into->st_mtime = leading_integer<time_t>(found->second);  // This tells the file layer when the target changes.
  return 0;
}

int get_attributes(const char* path, struct stat* into, fuse_file_info* file) {
  constexpr blksize_t kPreferredBytes = 128 << 10;
  const Location at(path);
  if (!at.is_remote()) {
    const int status = at.is_in_mfs ? get_own_attributes(at, into) : mounted->others.getattr(path, into, file);
    into->st_ino = std::hash<std::string_view>()(path) >> 1;
    return status;
  }
  const int status = copy_reply(call_node(at, {Op::stat}, file), into);
  into->st_ino ^= std::hash<std::string>()(at.node + "/" + std::to_string(into->st_dev)) >> 1;
  into->st_blksize = kPreferredBytes;
  if (status == 0 && S_ISLNK(into->st_mode) && call_node(at, {Op::read_link}).data.starts_with('/'))
    into->st_size += std::ssize(at.root_of_node());  // Programs size their buffer for read_link() by this.
  return status;
}

// An absolute target is a path on the link's own node.
int read_link(const char* path, char* into, size_t size) {
  const Location at(path);
  if (!at.is_in_mfs) return mounted->others.readlink(path, into, size);
  mfs::Reply target{-ENOENT};
  if (at.is_remote()) {
    target = call_node(at, {Op::read_link});
    if (target.data.starts_with('/')) target.data.insert(0, at.root_of_node());
  } else {
    const auto names = mounted->nodes.names();
    const auto found =
        names->find(at.node == "here" ? mounted->nodes.place_of(process_of(calling_thread()), caller()) : at.node);
    if (found != names->end()) target = {0, found->second};
  }
  into[target.data.copy(into, size - 1)] = '\0';
  return static_cast<int>(std::min<i64>(target.result, 0));
}

int make_symlink(const char* target, const char* path) {
  const std::string root = Location(path).root_of_node();
  return status_of(path, {.op = Op::symlink,
                          .data = std::string_view(target).starts_with(root + "/") ? target + root.size() : target});
}

int read_directory(const char* path, void* buffer, fuse_fill_dir_t fill, off_t from, fuse_file_info* file,
                   fuse_readdir_flags flags) {
  const Location at(path);
  const auto add = [&](std::string_view name, u8 type) {
    const struct stat status{.st_mode = static_cast<mode_t>(DTTOIF(type))};
    fill(buffer, std::string(name).c_str(), &status, 0, fuse_fill_dir_flags{});
  };
  if (std::string_view(path) == "/") add(kTop.substr(1), DT_DIR);
  if (!at.is_in_mfs) return mounted->others.readdir(path, buffer, fill, from, file, flags);
  if (at.node.empty()) {
    for (const char* const name : {".", ".."}) add(name, DT_DIR);
    for (const auto names = mounted->nodes.names(); const auto& [name, number] : *names)
      add(name, name == number ? DT_DIR : DT_LNK);
    return 0;
  }
  const mfs::Reply reply = call_node(at, {Op::list});
  for (const std::string_view entry : split_at(reply.data, '\0'))
    if (entry.size() > 1) add(entry.substr(1), entry[0] - 1);
  return static_cast<int>(std::min<i64>(reply.result, 0));
}

// Nothing is cached, so all nodes see the same bytes at any moment.
int create_file(const char* path, mode_t mode, fuse_file_info* file) {
  const Location at(path);
  int error = EACCES;
  const RemoteFile* const earlier = remote_file(file);
  auto connection = earlier != nullptr ? earlier->connection : nullptr;
  if (!connection && at.is_remote()) connection = mounted->nodes.connect(at.node, caller(), &error);
  if (!connection) return -error;
  const mfs::Call call{Op::open, at.path, {static_cast<u32>(file->flags), mode}, "", earlier ? earlier->handle : 0};
  const i64 handle = connection->call(call, is_caller_killed).result;
  if (handle == -EINVAL && earlier != nullptr) return -EIO;  // An older server needs the path.
  if (handle < 0) return static_cast<int>(handle);
  file->direct_io = 1;
  file->fh = reinterpret_cast<u64>(
      new RemoteFile{connection, static_cast<u32>(handle), (file->flags & O_ACCMODE) == O_RDONLY});
  return 0;
}

int open_file(const char* path, fuse_file_info* file) {
  return Location(path).is_in_mfs ? create_file(path, 0, file) : mounted->others.open(path, file);
}

// A guest gets small files through its home wherever it runs, so they are no reason to move.
int read_bytes(const char* path, char* into, size_t size, off_t from, fuse_file_info* file) {
  constexpr off_t kMostSmallBytes = 2 << 20;
  const Location at(path);
  if (!at.is_in_mfs) return mounted->others.read(path, into, size, from, file);
  const mfs::Reply reply = call_node(at, {.op = Op::read, .args = {static_cast<u64>(from), size}}, file);
  if (reply.result < 0) return static_cast<int>(reply.result);
  if (from >= kMostSmallBytes && remote_file(file)->is_read_only)
    mounted->nodes.count_read(at.node, process_of(calling_thread()), reply.data.size());
  return static_cast<int>(reply.data.copy(into, size));
}

int write_bytes(const char* path, const char* data, size_t size, off_t from, fuse_file_info* file) {
  const Location at(path);
  if (!at.is_in_mfs) return mounted->others.write(path, data, size, from, file);
  const mfs::Appending appending = (file->flags & O_APPEND) != 0 ? mfs::Appending::yes : mfs::Appending::no;
  mfs::Call call{Op::write,
                 "",
                 {static_cast<u64>(from), static_cast<u64>(appending)},
                 {data, std::min(size, mfs::kMostTransferBytes)}};
  return static_cast<int>(call_node(at, std::move(call), file).result);
}

// An export that is itself on a server may report a failed write only when its file is closed.
int flush_file(const char* path, fuse_file_info* file) {
  if (!Location(path).is_in_mfs) return 0;
  const RemoteFile& open = *remote_file(file);
  if (open.is_read_only) return 0;
  return static_cast<int>(open.connection->call({.op = Op::flush, .handle = open.handle}, is_caller_killed).result);
}

int release_file(const char* path, fuse_file_info* file) {
  if (!Location(path).is_in_mfs) return mounted->others.release(path, file);
  const std::unique_ptr<RemoteFile> open(remote_file(file));
  open->connection->call({.op = Op::close, .handle = open->handle});
  return 0;
}

int truncate_file(const char* path, off_t size, fuse_file_info* file) {
  return Location(path).is_in_mfs ? status_of(path, {Op::truncate, "", {static_cast<u64>(size)}}, file)
                                  : mounted->others.truncate(path, size, file);
}

int give_name(Op op, const char* from, const char* to, u32 flags) {
  const Location target(to);
  return Location(from).node == target.node ? status_of(from, {op, "", {flags}, target.path}) : -EXDEV;
}

int get_space(const char* path, struct statvfs* into, fuse_file_info* file) {
  const Location at(path);
  *into = {.f_bsize = 512, .f_namemax = NAME_MAX};
  return at.is_remote() ? copy_reply(call_node(at, {Op::space}, file), into) : 0;
}

int check_access(const char* path, int mode, fuse_file_info* file) {
  return Location(path).is_remote() ? status_of(path, {Op::access, "", {static_cast<u32>(mode)}}, file) : 0;
}
int sync_file(const char* path, int, fuse_file_info* file) {
  return Location(path).is_remote() ? status_of(path, {Op::sync}, file) : 0;
}
int set_times(const char* path, const timespec* times, fuse_file_info* file) {
  return status_of(path, {Op::set_times, "", std::bit_cast<std::array<u64, 4>>(std::array{times[0], times[1]})}, file);
}
int set_mode(const char* path, mode_t mode, fuse_file_info* file) {
  return status_of(path, {Op::set_mode, "", {mode}}, file);
}
int set_owner(const char* path, uid_t user, gid_t group, fuse_file_info* file) {
  return status_of(path, {Op::set_owner, "", {user, group}}, file);
}
int make_directory(const char* path, mode_t mode) { return status_of(path, {Op::make_directory, "", {mode}}); }
int remove_file(const char* path) { return status_of(path, {Op::remove}); }
int remove_directory(const char* path) { return status_of(path, {Op::remove, "", {AT_REMOVEDIR}}); }
int rename_file(const char* from, const char* to, u32 flags) { return give_name(Op::rename, from, to, flags); }
int link_file(const char* from, const char* to) { return give_name(Op::link, from, to, 0); }

}  // namespace

PathOperations with_mfs(const fuse_operations& others, const std::string& state_dir, const std::string& mount_point) {
  mounted = new Mounted{others, mount_point, MfsNodes(state_dir)};
  return {{.getattr = get_attributes,
           .readlink = read_link,
           .mkdir = make_directory,
           .unlink = remove_file,
           .rmdir = remove_directory,
           .symlink = make_symlink,
           .rename = rename_file,
           .link = link_file,
           .chmod = set_mode,
           .chown = set_owner,
           .truncate = truncate_file,
           .open = open_file,
           .read = read_bytes,
           .write = write_bytes,
           .flush = flush_file,
           .release = release_file,
           .fsync = sync_file,
           .readdir = read_directory,
           .create = create_file,
           .utimens = set_times},
          check_access,
          get_space};
}

}  // namespace omig::tree
