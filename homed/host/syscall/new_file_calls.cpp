// SPDX-License-Identifier: Apache-2.0
// The calls by which a program fills and closes a file that it has just created (files/new_file.h).
#include <sys/syscall.h>

#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

using syscalls::Cached;

// This is done on a worker.
Verdict post_checked(Request& request, u32 nr, std::initializer_list<Argument> arguments, i64 result = 0) {
  GuestCache& cache = request.guest().cache;
  cache.writes.drain();
  const DeferredOpens::LinkLock link = cache.opens.lock_link();
  cache.new_file.note_posted(request.thread.shared_deputy);
  request.home.post_checked(nr, arguments);
  request.is_quiet = true;
  return Verdict::answer(result);
}

// Later writes are joined with their neighbours (files/posted_writes.h).
Verdict write_first(Request& request, const NewFile::Facts& facts) {
  GuestCache& cache = request.guest().cache;
  const HomeFd fd = request.fd_arg(0);
  const syscalls::Bytes bytes = bytes_to_write(request);
  if (bytes.empty() || bytes.size() > facts.description.write_credit() ||
      cache.descriptors.has_inode(facts.description.stat()))
    return Verdict::forward();
  cache.new_file.note_written();
  cache.writes.note_written(fd, cache.news().count());
  cache.writes.grant(fd, facts.description, cache.news().count());
  request.guest().call_bytes += bytes.size();
  return post_checked(request, SYS_write, {fd, Argument::in(bytes), bytes.size()}, std::ssize(bytes));
}

Verdict set_times(Request& request) {
  constexpr long kNsPerSecond = 1'000'000'000;
  const auto times = request.read<std::array<timespec, 2>>(request.args[2]);
  const auto is_valid = [](const timespec& time) { return time.tv_nsec >= 0 && time.tv_nsec < kNsPerSecond; };
  if (request.args[1] != 0 || request.int_arg(3) != 0 || !times || !is_valid((*times)[1]) ||
      (!is_valid((*times)[0]) && (*times)[0].tv_nsec != UTIME_OMIT && (*times)[0].tv_nsec != UTIME_NOW))
    return Verdict::forward();
  return post_checked(request, SYS_utimensat, {request.fd_arg(0), 0, Argument::in(bytes_of(*times)), 0});
}

// An owner may set a file's mode and times, and give it the owner and group that it has.
Verdict set_attribute(Request& request, const struct stat& status) {
  if (request.row.nr == SYS_utimensat) return set_times(request);
  const auto keeps = [&](size_t argument, u32 id) {
    return request.int_arg(argument) == -1 || static_cast<u32>(request.args.at(argument)) == id;
  };
  if (request.row.nr == SYS_fchown && !(keeps(1, status.st_uid) && keeps(2, status.st_gid))) return Verdict::forward();
  return post_checked(request, request.row.nr, {request.fd_arg(0), request.args[1], request.args[2]});
}

Verdict close_new_file(Request& request) {
  GuestCache& cache = request.guest().cache;
  const HomeFd fd = request.fd_arg(0);
  cache.writes.drain();
  cache.writes.forget(fd);
  cache.new_file.forget();
  cache.numbers.note_closed(fd);
  ++cache.member.spare_descriptors;
  return post_checked(request, SYS_close, {fd}, -take_late_error(request));
}

}  // namespace

Verdict use_new_file(Request& request) {
  const Cached kind = request.row.cached;
  Guest& guest = request.guest();
  if (kind != Cached::write && kind != Cached::file_attribute && kind != Cached::close) return Verdict::forward();
  const std::optional<NewFile::Facts> facts = guest.cache.new_file.facts_of(request.fd_arg(0));
  if (!facts || (kind == Cached::write && facts->is_written) || (kind == Cached::file_attribute && !facts->is_own) ||
      guest.thread_count() != 1 || guest.freezing)
    return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  if (kind == Cached::write) return write_first(request, *facts);
  return kind == Cached::close ? close_new_file(request) : set_attribute(request, facts->description.stat());
}

}  // namespace omig::host::cached
