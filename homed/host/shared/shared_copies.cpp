// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/shared_copies.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <climits>
#include <ctime>

#include "homed/host/syscall/cached_calls.h"
#include "homed/process/named_files.h"

namespace omig::host {
namespace {

constexpr size_t kMostCopies = 256;  // Home is asked about each whenever the guest opens a file for writing.

// Returns the index of the argument that names a file which the call may change.
std::optional<size_t> written_path_argument(const Request& request) {
  const auto writes = [](u64 flags) { return (flags & (O_ACCMODE | O_TRUNC)) != O_RDONLY; };
  const u32 nr = request.row.nr;
  if (nr == SYS_creat || nr == SYS_truncate || (nr == SYS_open && writes(request.args[1]))) return 0;
  if (nr == SYS_openat2 || (nr == SYS_openat && writes(request.args[2]))) return 1;
  return std::nullopt;
}

Verdict before_writing(Request& request, size_t argument) {
  const std::set<std::string> copies = request.guest().shared_copies.paths();
  if (copies.empty()) return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  cached::await_flush(request);
  std::string path;
  struct stat written {};
  if (request.memory.read_string(GuestAddr{request.args.at(argument)}, &path, PATH_MAX) != 0 ||
      request.home.stat(argument == 0 ? HomeFd{AT_FDCWD} : request.fd_arg(0), path, &written) < 0)
    return Verdict::forward();
  const bool is_copied = std::ranges::any_of(copies, [&](const std::string& copy) {
    struct stat mapped {};
    return request.home.stat(HomeFd{AT_FDCWD}, copy, &mapped) >= 0 && mapped.st_dev == written.st_dev &&
           mapped.st_ino == written.st_ino;
  });
  return is_copied ? Verdict::go_home("it writes to a file that it has mapped shared") : Verdict::forward();
}

// The rules are those by which home chooses between a copy and a remote mapping.
Verdict before_mapping(Request& request) {
  Guest& guest = request.guest();
  const HomeFd fd = request.fd_arg(4);
  const std::shared_ptr<OpenFile> known = guest.cache.descriptors.find(fd);
  if (known && is_installed_file(known->path)) return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  cached::await_flush(request);
  const std::string path = request.home.path_of(fd);
  struct stat status {};
  if (is_installed_file(path) || request.home.stat(fd, &status) < 0) return Verdict::forward();
  if (!guest.remote.is_empty() || has_just_changed(status) || guest.shared_copies.paths().size() >= kMostCopies)
    return Verdict::go_home("it needs shared memory");
  guest.shared_copies.add(path);
  return Verdict::forward();
}

}  // namespace

void SharedCopies::adopt(const image::Image& image) {
  for (const image::Vma& vma : image.vmas)
    if (vma.kind == image::VmaKind::file &&
        (vma.flags & (image::kSharedReadOnly | image::kSegment)) == image::kSharedReadOnly)
      add(image.files[static_cast<size_t>(vma.file)].path);
}

void SharedCopies::add(const std::string& path) {
  const std::lock_guard lock(mutex_);
  if (!is_installed_file(path)) paths_.insert(path);
}

std::set<std::string> SharedCopies::paths() const {
  const std::lock_guard lock(mutex_);
  return paths_;
}

Verdict guard_shared_copies(Request& request) {
  if (request.row.nr == SYS_mmap && (request.args[3] & (MAP_SHARED | MAP_ANONYMOUS)) == MAP_SHARED)
    return before_mapping(request);
  const std::optional<size_t> argument = written_path_argument(request);
  return argument ? before_writing(request, *argument) : Verdict::forward();
}

}  // namespace omig::host
