// SPDX-License-Identifier: Apache-2.0
// Writes, and changes of a new file's attributes, that return before home has executed them. That takes *credit*, which
// home gives where nothing that can be foreseen makes them fail or block.
#include <sys/syscall.h>

#include <climits>

#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/guest_page.h"

namespace omig::host::cached {
namespace {

// Room in a pipe is certain only for its sole writer, and only until it may have heard that the reader is gone.
bool has_credit(const OpenFile& file, u64 bytes, const News& news) {
  return file.credit >= bytes &&
         (file.type == FileType::file ||
          (file.sharing != Sharing::active && file.calls_at_home == 0 && news.holds(file.described)));
}

// A writer that takes turns with its pipe's reader would only wait twice.
bool may_get_credit(const OpenFile& file, const News& news) {
  if (file.writes_for_home != 0) return false;
  if (file.type == FileType::pipe)
    return file.sharing != Sharing::active && !file.is_spliced && news.holds(file.written);
  return file.type == FileType::file || (file.type == FileType::unknown && file.uses != 0);
}

// Returns a verdict unless so many bytes can be posted now.
std::optional<Verdict> make_room(Request& request, DescriptorTable::Locked& file, u64 bytes) {
  constexpr u64 kMostOnLoop = 256 << 10;
  constexpr u32 kMostDoublings = 5;
  GuestCache& cache = request.guest().cache;
  const bool asks = !has_credit(*file.file, bytes, cache.news());
  if (asks && !may_get_credit(*file.file, cache.news())) return Verdict::forward();
  const u64 backlog = cache.outbox.backlog();
  if (!request.may_block && (asks || backlog != 0 || bytes > kMostOnLoop)) return Verdict::needs_worker();
  const bool is_pipe = file->type == FileType::pipe;
  file.lock.unlock();
  if (backlog != 0) {
    // TCP takes some ten round trips to fill a long link, and the program can compute meanwhile.
    cache.outbox.allow_backlog(2 * cache.contents.bytes_to_fill_link());
    cache.outbox.await(cache.outbox.backlog());
  }
  if (!asks) return std::nullopt;
  describe(request, file.file, is_pipe);
  const std::lock_guard lock(file.lock);
  file->refusals = has_credit(*file.file, bytes, cache.news()) ? 0 : file->refusals + 1;
  if (file->refusals == 0) return std::nullopt;
  // A pipe's reader may be just about to run. Only now may it have turned out that a file's free space is needed.
  const u32 doublings = is_pipe ? file->refusals - 1 : cache.quota_free.needs_space(*file.file) ? 0 : kMostDoublings;
  if (file->writes_for_home == 0) file->writes_for_home = 1U << std::min(doublings, kMostDoublings);
  return Verdict::forward();
}

}  // namespace

Verdict write(Request& request) {
  Guest& guest = request.guest();
  Transfer transfer(request);
  const bool moves = !transfer.offset();
  const u64 size = transfer.bytes();
  const bool has_one_thread = guest.thread_count() == 1;
  auto file = table_of(request).find(request.fd_arg(0));
  if (uses_wakeup(request, file)) return raise_wakeup(request, std::move(file));
  if (!file || request.thread.restart.cut.how != wire::CutShort::no) return Verdict::forward();
  if (const int error = file->late_error_for_write(); error != 0) return Verdict::answer(-error);
  const u64 most_to_pipe = guest.deputy.can(wire::kAbleToDigestFiles) ? kMostPostedToPipe : PIPE_BUF;
  const auto is_too_large = [&] {
    return size > (file->type == FileType::pipe ? most_to_pipe : wire::kMostPostedBytes);
  };
  if (file->type == FileType::null && file->is_writable() && moves && size != 0)
    return Verdict::answer(static_cast<i64>(std::min(size, kMostBytesPerCall)));
  // Progress bars make these. The kernel still checks the buffer's address.
  if (request.row.nr == SYS_write && request.args[2] == 0 && request.args[1] < kEndOfAddresses && file->is_writable() &&
      (file->is_local || file->type == FileType::pipe || file->type == FileType::null))
    return Verdict::answer(0);
  if (size == 0 || is_too_large() || (!moves && (file->type != FileType::file || request.args[3] > kLargestOffset)))
    return Verdict::forward();
  if (file->type == FileType::pipe && file->sharing != Sharing::active) file->expect_renewal();
  // A write may be to a file of which the guest has replicas, and only a trap drops those. Another thread may
  // need the number of a readable descriptor for a mapping.
  const bool fits_channel = request.row.nr == SYS_write && size <= direct::kMostBytes && !guest.replicas &&
                            (has_one_thread || !file->is_readable());
  if (fits_channel && !request.may_block && table_of(request).is_channel_due(file)) return Verdict::needs_worker();
  if (const std::optional<Verdict> verdict = make_room(request, file, size)) return *verdict;
  const std::optional<syscalls::Bytes> bytes = transfer.gather();
  if (!bytes) return Verdict::forward();
  file.lock.lock();
  if (is_too_large() || !has_credit(*file.file, size, guest.cache.news())) return Verdict::forward();
  const u32 nr = file->type == FileType::pipe ? wire::kPostToPipe : moves ? SYS_write : SYS_pwrite64;
  table_of(request).post_write(file, {nr, {0, 0, 0, transfer.offset().value_or(0)}}, *bytes);
  if (file->type == FileType::pipe) file->written = guest.cache.news().ask().answered(0);
  guest.call_bytes += size;
  file->small_writes.count += fits_channel ? 1 : 0;
  Verdict verdict = Verdict::answer(static_cast<i64>(size));
  Fd channel = fits_channel && request.may_block ? table_of(request).open_channel(file, request.fd_arg(0)) : Fd();
  file.lock.unlock();
  publish_write_channel(request, std::move(channel), &verdict);
  return verdict;
}

// An owner may set a file's mode and times, and give it the owner and group that it has, unless a server objects.
// A file that could be emptied can be emptied again.
Verdict set_attribute(Request& request) {
  const u32 nr = request.row.nr;
  const auto times = nr == SYS_utimensat ? request.read<std::array<timespec, 2>>(request.args[2]) : std::nullopt;
  const auto is_valid = [](const timespec& time) {
    return static_cast<u64>(time.tv_nsec) < 1'000'000'000 || time.tv_nsec == UTIME_OMIT;
  };
  const auto keeps = [&](size_t argument, u32 id) {
    return request.int_arg(argument) == -1 || static_cast<u32>(request.args.at(argument)) == id;
  };
  const auto file = table_of(request).find(request.fd_arg(0));
  if (!file || !(nr == SYS_ftruncate ? file->can_shrink && request.args[1] == 0 : file->is_created) ||
      !file->closes_at_once || file->credit == 0 || request.guest().cache.outbox.backlog() != 0 ||
      (nr == SYS_fchown && !(keeps(1, file->status.st_uid) && keeps(2, file->status.st_gid))) ||
      (nr == SYS_utimensat &&
       (request.args[1] != 0 || request.int_arg(3) != 0 || !times || !std::ranges::all_of(*times, is_valid))))
    return Verdict::forward();
  table_of(request).post_change(file, {nr, {0, request.args[1], request.args[2]}},
                                times ? bytes_of(*times) : std::span<const u8>());
  return Verdict::answer(0);
}

}  // namespace omig::host::cached
