// SPDX-License-Identifier: Apache-2.0
// Calls on descriptors whose offset the host keeps, and writes that it posts.
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>

#include "homed/host/files/content_fetch.h"
#include "homed/host/store/file_memo.h"
#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

constexpr u64 kLargestOffset = 1ULL << 32;  // Some file systems refuse to seek beyond this.

// Calls `use` with the file of the first argument locked, if the host keeps it.
template <typename Use>
Verdict with_file(Request& request, const Use& use) {
  const std::shared_ptr<OpenFile> file = request.guest().cache.descriptors.find(request.fd_arg(0));
  if (!file) return Verdict::forward();
  std::unique_lock lock(file->mutex, std::try_to_lock);
  if (!lock && !request.may_block) return Verdict::needs_worker();
  if (!lock) lock.lock();
  file->fd = request.fd_arg(0);
  return file->is_released ? Verdict::forward() : use(*file);
}

// The name cache may know that a stored file is unchanged, which saves asking the deputy.
void renew_by_name(Request& request, OpenFile& file) {
  GuestCache& cache = request.guest().cache;
  if (file.is_current() || file.name.expired() || !cache.writes.is_drained() || !cache.new_file.is_confirmed()) return;
  const u64 news_count = cache.news().count();
  const Lookup itself{.start = file.name, .need = Need::attributes, .is_for_open = true, .may_defer = true};
  const Walk walk = cache.names->look_up(cache.member, itself, false);
  if (walk.can_be_deferred && is_as_cached(file.description, walk)) file.note_current(news_count);
}

// Returns a verdict unless the file can answer for these bytes now.
std::optional<Verdict> make_readable(Request& request, OpenFile& file, u64 at, u64 bytes) {
  if (file.is_directory()) return Verdict::forward();
  renew_by_name(request, file);
  if (file.can_read(at, bytes)) return std::nullopt;
  if (!request.may_block) return Verdict::needs_worker();
  await_flush(request);
  // Hashing a large file is worth it only for a program that seems to read all of it.
  constexpr u64 kShareRead = 8;
  if (file.size() > NameContent::kMostSmall && file.bytes_read() > file.size() / kShareRead && !file.is_sought) {
    if (may_have_own_copy(file.path, file.size())) seek_on_this_node(request, file);
    file.is_sought = true;
  }
  if (!file.fetch(request.home, at, bytes)) return Verdict::forward();
  request.is_quiet = true;  // The file has noted any news itself.
  return std::nullopt;
}

// grep asks each large file for its holes. Most have none, and a host needs to hear that only once.
Verdict seek_data_or_hole(Request& request, OpenFile& file, u32 whence) {
  static FileMemo<bool> is_dense;
  const u64 from = request.args[1];
  if (!file.description.is_settled() || from >= file.size()) return Verdict::forward();
  if (const auto verdict = make_readable(request, file, file.offset, 0)) return *verdict;
  const struct stat status = file.description.stat();
  if (!is_dense.find(status)) {
    if (!await_flush(request) || !request.may_block) return Verdict::needs_worker();
    is_dense.remember(status, request.home.call(SYS_lseek, {file.fd, 0, SEEK_HOLE}) == status.st_size);
    request.home.post(SYS_lseek, {file.fd, 0, SEEK_SET});  // Home's offset is 0 while the host keeps it.
    request.is_quiet = false;
  }
  if (is_dense.find(status) != true) return Verdict::forward();
  file.offset = whence == SEEK_HOLE ? file.size() : from;
  return Verdict::answer(static_cast<i64>(file.offset));
}

Verdict set_descriptor_flags(Request& request) {
  const HomeFd fd = request.fd_arg(0);
  const bool closes_on_exec = (request.args[2] & FD_CLOEXEC) != 0;
  const bool is_done = request.guest().cache.opens.set_closes_on_exec(fd, closes_on_exec) ||
                       post_to_home(request, {SYS_fcntl, {request.args[0], F_SETFD, request.args[2]}});
  if (is_done) request.guest().cache.descriptors.note_closes_on_exec(fd, closes_on_exec);
  return is_done ? Verdict::answer(0) : Verdict::needs_worker();
}

}  // namespace

syscalls::Bytes bytes_to_write(const Request& request) {
  std::vector<iovec> pieces{{reinterpret_cast<void*>(request.args[1]), request.args[2]}};
  if (request.row.nr == SYS_writev) {
    if (request.args[2] > UIO_MAXIOV) return {};
    pieces.resize(request.args[2]);
    if (!request.memory.read(GuestAddr{request.args[1]}, pieces.data(), pieces.size() * sizeof(iovec))) return {};
  }
  syscalls::Bytes bytes;
  for (const iovec& piece : pieces) {
    const size_t at = bytes.size();
    if (piece.iov_len > PostedWrites::kMostAtOnce - at) return {};
    bytes.resize(at + piece.iov_len);
    if (!request.memory.read(GuestAddr{reinterpret_cast<u64>(piece.iov_base)}, bytes.data() + at, piece.iov_len))
      return {};
  }
  return bytes;
}

bool post_to_home(Request& request, const PlainCall& call) {
  GuestCache& cache = request.guest().cache;
  if (!cache.opens.post({request.thread.shared_from_this(), &request.home}, call)) {
    if (!request.may_block) return false;
    cache.flush();
    const DeferredOpens::LinkLock link = cache.opens.lock_link();
    request.home.post_all({&call, 1});
  }
  request.is_quiet = true;
  return true;
}

bool is_at_hand(Request& request, OpenFile& file) {
  if (file.is_released || file.is_directory() || file.name.expired() || !file.description.is_settled()) return false;
  renew_by_name(request, file);
  return file.is_current() && file.content_at_hand();
}

void seek_on_this_node(const Request& request, OpenFile& file) {
  Guest& guest = request.guest();
  if (std::exchange(file.is_sought, true) || file.name.expired() || file.content_at_hand()) return;
  const Lookup itself{.start = file.name, .need = Need::attributes};
  const Walk walk = guest.cache.names->look_up(guest.cache.member, itself, true);
  if (!walk.may_fetch || !is_as_cached(file.description, walk)) return;
  fetch_content(*guest.cache.names, guest.cache.member, guest.context.facts.store, walk);
  file.look_in_store_again();
}

Verdict stat_descriptor(Request& request, u64 buffer) {
  return with_file(request, [&](OpenFile& file) {
    if (const auto verdict = make_readable(request, file, file.offset, 0)) return *verdict;
    return request.write(buffer, file.description.stat()) ? Verdict::answer(0) : Verdict::forward();
  });
}

Verdict read(Request& request) {
  return with_file(request, [&](OpenFile& file) {
    const bool is_positioned = request.row.nr == SYS_pread64;
    const u64 at = is_positioned ? request.args[3] : file.offset;
    const u64 bytes = std::min(request.args[2], file.size() - std::min(at, file.size()));
    if (at > file.size() + kLargestOffset || request.args[2] > kLargestOffset || bytes > OpenFile::kMostAtOnce)
      return Verdict::forward();
    if (const auto verdict = make_readable(request, file, at, bytes)) return *verdict;
    const auto got = file.read(at, bytes);
    if (!got || !request.memory.write(GuestAddr{request.args[1]}, got->data(), got->size())) return Verdict::forward();
    if (!is_positioned) file.offset += got->size();
    return Verdict::answer(std::ssize(*got));
  });
}

Verdict seek(Request& request) {
  return with_file(request, [&](OpenFile& file) {
    const auto whence = static_cast<u32>(request.args[2]);
    if (file.is_directory() || whence > SEEK_HOLE) return Verdict::forward();
    if (whence > SEEK_END) return seek_data_or_hole(request, file, whence);
    if (whence == SEEK_END)
      if (const auto verdict = make_readable(request, file, file.offset, 0)) return *verdict;
    const u64 to = request.args[1] + (whence == SEEK_SET ? 0 : whence == SEEK_CUR ? file.offset : file.size());
    if (to > std::max(file.size(), kLargestOffset - 1)) return Verdict::forward();
    file.offset = to;
    return Verdict::answer(static_cast<i64>(to));
  });
}

// What is added to a directory while it is read need not be seen, so the listing of the first call serves to the end.
Verdict list(Request& request) {
  GuestCache& cache = request.guest().cache;
  return with_file(request, [&](OpenFile& file) {
    if (!file.listing && cache.new_file.is_confirmed()) {
      const Walk walk =
          cache.names->look_up(cache.member, {.start = file.name, .need = Need::listing}, request.may_block);
      if (walk.outcome == Walk::Outcome::miss) return Verdict::needs_worker();
      file.listing = walk.listing;
    }
    if (!file.listing) return Verdict::forward();
    u64 position = file.offset;
    const std::string_view entries = file.listing->entries(file.listed, static_cast<u32>(request.args[2]), &position);
    if ((entries.empty() && file.listed < file.listing->size()) ||
        !request.memory.write(GuestAddr{request.args[1]}, entries.data(), entries.size()))
      return Verdict::forward();
    file.offset = position;
    file.listed += entries.size();
    return Verdict::answer(std::ssize(entries));
  });
}

// Interpreters ask of each file that they open whether it is a terminal.
Verdict control(Request& request) {
  GuestCache& cache = request.guest().cache;
  const std::shared_ptr<OpenFile> file = cache.descriptors.find(request.fd_arg(0));
  if (!file) return Verdict::forward();
  const auto command = static_cast<u32>(request.args[1]);
  if (request.row.nr == SYS_ioctl) return command == TCGETS ? Verdict::answer(-ENOTTY) : Verdict::forward();
  if (command == F_GETFL) return Verdict::answer(static_cast<i64>(file->description.open_flags));
  if (command == F_DUPFD || command == F_DUPFD_CLOEXEC)
    return duplicate(request, request.int_arg(2), command == F_DUPFD_CLOEXEC);
  if (command == F_SETFD && request.guest().thread_count() == 1) return set_descriptor_flags(request);
  if (command == F_SETFD) cache.descriptors.note_closes_on_exec(request.fd_arg(0), std::nullopt);
  if (const auto closes = cache.descriptors.closes_on_exec(request.fd_arg(0)); closes && command == F_GETFD)
    return Verdict::answer(*closes ? FD_CLOEXEC : 0);
  request.is_quiet = command == F_GETFD || command == F_SETFD;
  return Verdict::forward();
}

Verdict duplicate(Request& request, i32 at_least, bool closes_on_exec) {
  GuestCache& cache = request.guest().cache;
  const HomeFd from = request.fd_arg(0);
  const std::shared_ptr<OpenFile> file = cache.descriptors.find(from);
  const u64 news_count = cache.news().count();
  if (!file || at_least < 0 || request.guest().thread_count() != 1 || !cache.descriptors.has_room())
    return Verdict::forward();
  const std::optional<HomeFd> to = cache.numbers.lowest(news_count, at_least);
  if (!to) return Verdict::forward();
  if (!cache.opens.duplicate(from, *to, closes_on_exec)) {
    if (cache.opens.closes_on_exec(from)) return Verdict::forward();  // Home does not have the original yet.
    const PlainCall copy{SYS_dup3, {request.args[0], static_cast<u64>(to->value), closes_on_exec ? u64{O_CLOEXEC} : 0}};
    if (!post_to_home(request, copy)) return Verdict::needs_worker();
  }
  cache.numbers.note_taken(news_count, *to, at_least);
  cache.descriptors.add(*to, file, cache.descriptors.generation());
  cache.descriptors.note_closes_on_exec(*to, closes_on_exec);
  --cache.member.spare_descriptors;
  return Verdict::answer(to->value);
}

// The host does its own reading ahead.
Verdict advise(Request& request) {
  const bool is_about_order = request.args[3] <= POSIX_FADV_SEQUENTIAL && static_cast<i64>(request.args[2]) >= 0;
  return is_about_order && request.guest().cache.descriptors.find(request.fd_arg(0)) ? Verdict::answer(0)
                                                                                     : Verdict::forward();
}

// Closing what was only read cannot fail. Another thread's call could overtake it on its own link, and find the number
// still taken.
Verdict close(Request& request) {
  GuestCache& cache = request.guest().cache;
  const HomeFd fd = request.fd_arg(0);
  if (!cache.descriptors.find(fd)) return Verdict::forward();
  const bool is_alone = request.guest().thread_count() == 1;
  if (is_alone ? !cache.opens.close(fd) && !post_to_home(request, {SYS_close, {request.args[0]}})
               : !await_flush(request))
    return Verdict::needs_worker();
  if (!cache.descriptors.forget(fd) && !is_alone) return Verdict::forward();
  request.is_quiet = true;
  ++cache.member.spare_descriptors;
  if (!is_alone) return Verdict::forward();
  cache.numbers.note_closed(fd);
  return Verdict::answer(0);
}

Verdict write(Request& request) {
  using Readiness = PostedWrites::Readiness;
  Guest& guest = request.guest();
  PostedWrites& writes = guest.cache.writes;
  const HomeFd fd = request.fd_arg(0);
  struct stat inode {};
  if (writes.readiness(fd, 1, &inode) == Readiness::at_home || guest.freezing ||
      request.thread.restart.cut.how != wire::CutShort::no)
    return Verdict::forward();
  const syscalls::Bytes bytes = bytes_to_write(request);
  Readiness readiness = writes.readiness(fd, bytes.size(), &inode);
  if (readiness == Readiness::unknown || readiness == Readiness::full) {
    if (!request.may_block) return Verdict::needs_worker();
    guest.cache.flush();
    if (readiness == Readiness::unknown) {
      const u64 news_count = guest.cache.news().count();
      Described file;
      if (guest.can_keep_descriptors()) request.home.call(SYS_fcntl, {fd, F_GETFL, 0, 0, 0, Argument::describe(&file)});
      writes.grant(fd, file, news_count);
    }
    readiness = writes.readiness(fd, bytes.size(), &inode);
  }
  // The guest must find its own writes in a file that it also reads.
  if (readiness != Readiness::ready || guest.cache.descriptors.has_inode(inode) ||
      !writes.post({request.thread.shared_from_this(), &request.home}, fd, bytes))
    return Verdict::forward();
  request.is_quiet = true;
  guest.call_bytes += bytes.size();
  return Verdict::answer(std::ssize(bytes));
}

}  // namespace omig::host::cached
