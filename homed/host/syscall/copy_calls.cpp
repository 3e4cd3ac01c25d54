// SPDX-License-Identifier: Apache-2.0
// Copies from file to file. That of a small cached file is a read here and a posted write. Home executes all others,
// because sending their bytes would take longer than waiting.
#include <sys/syscall.h>

#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

constexpr u64 kMostBytes = 128 << 10;

// These are the places of a call's arguments.
struct CopyArguments {
  size_t source, source_offset, target, count;
};
constexpr CopyArguments kSendfile{1, 2, 0, 3}, kCopyFileRange{0, 1, 2, 4};

// The kernel refuses other pairs, each with an error of its own.
bool is_plain_pair(const OpenFile& source, const OpenFile& target) {
  return source.type == FileType::file && source.is_local && source.is_read_only() && target.type == FileType::file &&
         target.is_local && target.credit > kMostBytes && (target.flags & O_APPEND) == 0 &&
         source.status.st_ino != target.status.st_ino;
}

// Between other files the kernel may share blocks, or fail with EXDEV.
bool can_only_copy_bytes(const OpenFile& source, const OpenFile& target) {
  return is_plain_pair(source, target) && target.lacks_reflinks && source.status.st_dev == target.status.st_dev;
}

std::optional<std::string> read_rest(Request& request, const Walk& walk, u64 at, u64 count) {
  const Contents::Range range{at, std::min<u64>(count, walk.attributes.status.stx_size - at)};
  const std::optional<Blocks> blocks = request.guest().cache.contents.read(walk.node, range, request.may_block);
  if (!blocks) return std::nullopt;
  std::string bytes;
  for (const std::string_view piece : range.pieces_in(*blocks)) bytes += piece;
  return bytes.size() == range.bytes ? std::optional(std::move(bytes)) : std::nullopt;
}

FilePtr small_source(const Request& request, HomeFd fd) {
  const auto file = table_of(request).find(fd);
  return file && file->has_name_of_open && std::cmp_less_equal(file->status.st_size, kMostBytes) ? file.file : nullptr;
}

}  // namespace

Verdict copy(Request& request) {
  GuestCache& cache = request.guest().cache;
  const bool is_sendfile = request.row.nr == SYS_sendfile;
  const CopyArguments& place = is_sendfile ? kSendfile : kCopyFileRange;
  const auto fits = is_sendfile ? is_plain_pair : can_only_copy_bytes;
  const u64 count = request.args.at(place.count), offset_at = request.args.at(place.source_offset);
  if (count > INT64_MAX - kMostBytes || (!is_sendfile && (request.args[3] != 0 || request.int_arg(5) != 0)))
    return Verdict::forward();

  const FilePtr source = small_source(request, request.fd_arg(place.source));
  if (!source) return Verdict::forward();
  // The offset is written back unchanged, to be sure that the new one can be stored.
  std::optional<u64> at = offset_at != 0 ? request.read<u64>(offset_at) : std::nullopt;
  if (offset_at != 0 && (!at || !request.write(offset_at, *at))) return Verdict::forward();
  auto target = cache.descriptors.find(request.fd_arg(place.target));
  if (!target || source->sharing != Sharing::none || target->type != FileType::file ||
      (target->knows_flags && !fits(*source, *target.file)) || cache.outbox.backlog() != 0)
    return Verdict::forward();
  if (offset_at == 0) at = source->offset;
  if (!at) return Verdict::forward();
  const u64 uses = source->uses;
  const bool has_flags = target->has_current_flags(cache.news());
  target.lock.unlock();

  if (!has_flags && !request.may_block) return Verdict::needs_worker();
  if (!has_flags && !describe(request, target.file, true, place.target)) return Verdict::forward();
  const Walk walk = walk_to(request, source, Need::content);
  if (walk.outcome == Walk::Outcome::miss) return Verdict::needs_worker();
  const u64 size = walk.attributes.status.stx_size;
  if (!walk.is_stable() || size > kMostBytes || *at > size) return Verdict::forward();
  const std::optional<std::string> bytes = read_rest(request, walk, *at, count);
  if (!bytes) return request.may_block ? Verdict::forward() : Verdict::needs_worker();
  renew_access_time(request, source, walk);

  target.lock.lock();
  if (const int error = target->late_error_for_write(); error != 0) return Verdict::answer(-error);
  if (!fits(*source, *target.file) || source->uses != uses || source->sharing != Sharing::none)
    return Verdict::forward();
  if (offset_at == 0) cache.descriptors.set_offset({{}, source}, *at + bytes->size());
  if (!bytes->empty())
    cache.descriptors.post_write(target, {SYS_write}, Argument::text(*bytes).input.first(bytes->size()));
  target.lock.unlock();
  request.guest().call_bytes += bytes->size();
  const bool is_stored = offset_at == 0 || request.write(offset_at, *at + bytes->size());
  return Verdict::answer(is_stored ? std::ssize(*bytes) : -EFAULT);
}

// `cp` tries FICLONE before each copy.
Verdict refuse_reflink(Request& request) {
  const FilePtr source = table_of(request).find(request.fd_arg(2)).file;
  const auto target = table_of(request).find(request.fd_arg(0));
  const bool is_refused = source && target && target->has_current_flags(request.guest().cache.news()) &&
                          can_only_copy_bytes(*source, *target.file);
  return is_refused ? Verdict::answer(-EOPNOTSUPP) : Verdict::forward();
}

}  // namespace omig::host::cached
