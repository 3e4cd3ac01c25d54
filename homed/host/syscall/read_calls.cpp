// SPDX-License-Identifier: Apache-2.0
// Calls that read a file or a directory, or move its offset.
#include <sys/random.h>
#include <sys/syscall.h>

#include "homed/host/coherence/copy_checks.h"
#include "homed/host/process/recovery.h"
#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/grants.h"

namespace omig::host::cached {
namespace {

// Moves the offset unless another thread has done so meanwhile.
bool advance(Request& request, const FilePtr& file, u64 from, u64 to) {
  const auto locked = table_of(request).lock(file);
  if (!file->has_offset(request.knowledge) || file->offset != from) return false;
  table_of(request).set_offset(locked, to);
  return true;
}

// A buffer that cannot be written is left to home, which knows what the kernel would say.
Verdict hand_out(Request& request, const FilePtr& file, Contents::Range range, const auto& fill) {
  const bool moves = !offset_of_transfer(request);
  const u64 end = range.at + range.bytes;
  if (moves && !advance(request, file, range.at, end)) return Verdict::forward();
  if (!fill()) {
    if (moves) advance(request, file, end, range.at);
    return Verdict::forward();
  }
  const auto locked = table_of(request).lock(file);
  file->note_read(range.at, range.bytes);
  return Verdict::answer(static_cast<i64>(range.bytes));
}

// The cache cannot hold all of a large read, so that is taken in parts.
Verdict read_stable(Request& request, const FilePtr& file, const NodePtr& node, const Contents::Range& range,
                    Transfer& transfer) {
  const auto part_at = [&](u64 done) {
    const u64 bytes = std::min(range.bytes - done, kMostReadOnLoop);
    const Contents::Range part{range.at + done, bytes, range.bytes - done - bytes + range.ahead};
    return request.guest().cache.contents.read(node, part, request.may_block);
  };
  std::optional<Blocks> blocks = part_at(0);
  if (!request.may_block && (!blocks || range.bytes > kMostReadOnLoop)) return Verdict::needs_worker();
  if (!blocks) return Verdict::forward();
  return hand_out(request, file, range, [&] {
    for (u64 done = 0; blocks && done < range.bytes; blocks = part_at(done)) {
      for (const std::string_view bytes : Contents::Range{range.at + done, range.bytes - done}.pieces_in(*blocks)) {
        if (!transfer.scatter(bytes)) return false;
        done += bytes.size();
      }
    }
    return blocks.has_value();
  });
}

Verdict read_unwatched(Request& request, const FilePtr& file, const Contents::Range& range, Transfer& transfer) {
  auto locked = table_of(request).lock(file);
  if (!file->is_plain || range.bytes >= kMostReadOnLoop) return Verdict::forward();
  const bool is_worth_a_window = !transfer.offset() || file->continues_run(range.at, range.bytes);
  const std::optional<std::string> bytes =
      read_from_windows(request, std::move(locked), range, is_worth_a_window && request.may_block);
  if (!bytes) return is_worth_a_window && !request.may_block ? Verdict::needs_worker() : Verdict::forward();
  return hand_out(request, file, {range.at, bytes->size()}, [&] { return transfer.scatter(*bytes); });
}

// Java reads /dev/urandom for each UUID. This node's kernel answers the guest's getrandom too.
Verdict generate(Request& request, Transfer& transfer, bool is_random) {
  if (transfer.bytes() == 0 || transfer.bytes() > kMostReadOnLoop || transfer.offset()) return Verdict::forward();
  if (constexpr u64 kMostRandomOnLoop = 32 << 10;
      is_random && transfer.bytes() > kMostRandomOnLoop && !request.may_block)
    return Verdict::needs_worker();
  std::string bytes(transfer.bytes(), '\0');
  if (is_random && getrandom(bytes.data(), bytes.size(), GRND_NONBLOCK) != std::ssize(bytes)) return Verdict::forward();
  return transfer.scatter(bytes) ? Verdict::answer(std::ssize(bytes)) : Verdict::forward();
}

// A run from the start of a file mostly goes on to its end. One behind a jump may be a member of an archive.
u64 bytes_ahead(const OpenFile& file, u64 wanted) {
  constexpr u64 kGrowthFromStart = 64, kGrowthAfterJump = 4;
  const bool is_from_start = file.read_up_to < file.sequential_bytes + kBlockBytes;
  return (is_from_start ? kGrowthFromStart : kGrowthAfterJump) * (file.sequential_bytes + wanted);
}

}  // namespace

// Under protection an older engine would take the read for an effect.
bool is_access_time_due(const Request& request, const Walk& walk) {
  constexpr i64 kDay_s = 24 * 3'600;
  return !std::atomic_ref(walk.node->is_read_at_home).load() && walk.attributes.is_shared == 0 &&
         !is_installed_file(walk.node->path) &&
         walk.attributes.status.stx_atime.tv_sec <= seconds_at_home(request.guest()) - kDay_s &&
         recovery_of(request.guest()) == nullptr;
}

// A read at the end needs no disk.
void renew_access_time(Request& request, const FilePtr& file, const Walk& walk) {
  if (!is_access_time_due(request, walk)) return;
  const auto locked = table_of(request).lock(file);
  if (file->numbers.empty() || (file->flags & O_NOATIME) != 0) return;
  std::atomic_ref(walk.node->is_read_at_home).store(true);
  const auto fd = static_cast<u64>(file->numbers.front());
  table_of(request).post_use(locked, {SYS_pread64, {fd, 0, 0, walk.attributes.status.stx_size}});
}

Verdict read(Request& request) {
  Transfer transfer(request);
  const bool moves = !transfer.offset();
  const u64 wanted = std::min(transfer.bytes(), kMostBytesPerCall);
  auto file = table_of(request).find(request.fd_arg(0));
  if (uses_wakeup(request, file)) return take_wakeup(request, std::move(file));
  if (!file || !file->is_readable()) return Verdict::forward();
  if (const bool is_random = file->yields_random_bytes(); is_random || file->yields_zeros()) {
    file.lock.unlock();
    return generate(request, transfer, is_random);
  }
  // `tail` ends each file with a read of no bytes. Only a buffer in the kernel's part of the address space could make
  // such a read fail.
  const bool gets_nothing =
      file->type == FileType::null || (file->type == FileType::file && file->is_local && request.args[2] == 0);
  if (request.row.nr == SYS_read && gets_nothing && request.args[2] <= kMostBytesPerCall &&
      request.args[1] < kEndOfAddresses - request.args[2])
    return Verdict::answer(0);
  if (file->type != FileType::file) return Verdict::forward();
  if (wanted == 0 || transfer.bytes() > kLargestOffset ||
      (moves && (file->sharing == Sharing::active || file->calls_at_home != 0)))
    return Verdict::forward();
  if (file->setting) return read_setting(request, std::move(file), transfer);
  if (file->knows_flags && !file->is_plain) {  // Only the file server can tell that of a file on FUSE.
    file.lock.unlock();
    if (const Walk walk = walk_to(request, file.file, Need::content); !walk.is_stable()) return unless_found(walk);
    file.lock.lock();
    file->is_plain = true;
  }
  if (!file->knows_flags || (moves && !file->has_offset(request.knowledge))) {
    if (!request.may_block) return Verdict::needs_worker();
    file.lock.unlock();
    describe(request, file.file, false);
    file.lock.lock();
    if (!file->is_readable() || (moves && !file->has_offset(request.knowledge))) return Verdict::forward();
  }
  Contents::Range range{moves ? *file->offset : request.args[3], wanted};
  file->note_unseen_reads(range.at);
  if (!moves) ++file->seeks;
  if (range.at == file->read_up_to) range.ahead = bytes_ahead(*file.file, wanted);
  const bool keeps_seeking = file->keeps_seeking();
  file.lock.unlock();
  const Walk walk = walk_to(request, file.file, Need::content);
  if (walk.outcome == Walk::Outcome::miss) return Verdict::needs_worker();
  if (!walk.is_stable()) return read_unwatched(request, file.file, range, transfer);
  const u64 size = walk.attributes.status.stx_size;
  range.bytes = std::min(wanted, size - std::min(range.at, size));
  if (range.at > size + kLargestOffset) return Verdict::forward();
  const bool delegates = keeps_seeking ? request.row.nr == SYS_read || request.row.nr == SYS_pread64
                                       : request.row.nr == SYS_read && range.ahead != 0;
  if (delegates && needs_worker_to_delegate(request)) return Verdict::needs_worker();
  Verdict verdict = read_stable(request, file.file, walk.node, range, transfer);
  if (verdict.kind == Verdict::Kind::answer) renew_access_time(request, file.file, walk);
  if (delegates && verdict.kind == Verdict::Kind::answer)
    delegate_file(request, request.fd_arg(0), walk, {range, wanted, keeps_seeking}, &verdict);
  return verdict;
}

Verdict seek(Request& request) {
  const auto whence = static_cast<u32>(request.args[2]);
  u64 to = request.args[1];
  u64 size = 0;
  auto file = table_of(request).find(request.fd_arg(0));
  if (!file || whence > SEEK_HOLE) return Verdict::forward();
  if (file->type == FileType::pipe || file->type == FileType::null)
    return Verdict::answer(file->type == FileType::pipe ? -ESPIPE : 0);
  if (file->setting && whence == SEEK_CUR && to == 0 && file->has_offset(request.knowledge))
    return Verdict::answer(static_cast<i64>(*file->offset));
  // If home executed it, its answer would be news, which would end what is known of every inherited offset.
  if (file->type == FileType::file && file->sharing == Sharing::idle && (file->flags & O_APPEND) == 0 &&
      (!file->knows_flags || (file->is_plain && whence == SEEK_CUR && !file->has_offset(request.knowledge)))) {
    if (!request.may_block) return Verdict::needs_worker();
    file.lock.unlock();
    describe(request, file.file, false);
    file.lock.lock();
  }
  if (!file->is_plain && !(file->type == FileType::directory && whence == SEEK_SET && to == 0 && file->listing))
    return Verdict::forward();
  // The tree has no file that is being written, and a server would be asked anew for each such call.
  const bool keeps_end = file->is_local && file->sharing != Sharing::active && file->is_writable();
  if (whence == SEEK_END && (keeps_end || (file->is_local && still_holds(request, file, file->end.seen)))) {
    const u64 uses = file->uses;  // Another thread's write may move the end while home is asked for it.
    const std::optional<u64> end = find_end(request, file);
    if (!end || file->uses != uses) return request.may_block ? Verdict::forward() : Verdict::needs_worker();
    to += size = *end;
    request.knowledge = request.guest().cache.news().knowledge();  // The offset is set after that answer.
  } else if (whence >= SEEK_END) {
    file.lock.unlock();
    const Walk walk = walk_to(request, file.file, Need::attributes);
    if (!walk.is_stable()) return unless_found(walk);
    size = walk.attributes.status.stx_size;
    if (whence != SEEK_END && (to >= size || !request.guest().cache.contents.is_dense(*walk.node)))
      return Verdict::forward();
    to = whence == SEEK_END ? size + to : whence == SEEK_HOLE ? size : to;
    file.lock.lock();
  }
  const bool needs_offset = whence == SEEK_CUR || file->sharing == Sharing::active;
  if (file->calls_at_home != 0 || (needs_offset && !file->has_offset(request.knowledge))) return Verdict::forward();
  if (whence == SEEK_CUR) to += *file->offset;
  if (to > std::max<u64>({size, static_cast<u64>(file->status.st_size), kLargestOffset - 1})) return Verdict::forward();
  if (!file->has_offset(request.knowledge)) file->offset.reset();  // Home is told even if it seems to be there.
  file->offset_knowledge = std::max(file->offset_knowledge, request.knowledge);
  file->listing.reset();
  file->has_lasting_offsets = true;
  ++file->seeks;
  table_of(request).set_offset(file, to);
  return Verdict::answer(static_cast<i64>(to));
}

// Home must be able to go on at any moment. Where an offset does not say from which entry, it is all or nothing.
// A worker that takes only the first name from a large spool must not be sent all others each time.
Verdict list(Request& request) {
  constexpr size_t kMostWastedBytes = 64 << 10;
  std::atomic<u64>& unfinished = request.guest().cache.unfinished_directory;
  auto file = table_of(request).find(request.fd_arg(0));
  const auto is_here = [&] { return file->has_offset(request.knowledge) && (file->listing || file->offset == 0); };
  if (!file || file->type != FileType::directory || !is_here() || request.int_arg(2) < 0) return Verdict::forward();
  if (file->listing && file->listed == file->listing->size()) return Verdict::answer(0);
  const Need need = unfinished == file->status.st_ino ? Need::nothing : Need::listing;
  file.lock.unlock();
  const Walk walk = walk_to(request, file.file, need);
  if (!walk.listing) return unless_found(walk);
  file.lock.lock();
  if (!is_here() || (file->listing && file->listing != walk.listing)) return Verdict::forward();
  const size_t from = file->listing ? file->listed : 0;
  const u64 uses = file->uses;
  file.lock.unlock();
  u64 position = 0;
  const std::string_view entries = walk.listing->entries(from, static_cast<u32>(request.args[2]), &position);
  if (entries.empty() || (walk.attributes.has_lasting_offsets == 0 && entries.size() < walk.listing->size()) ||
      !request.memory.write(GuestAddr{request.args[1]}, entries.data(), entries.size()))
    return Verdict::forward();
  file.lock.lock();
  if (file->uses != uses || !is_here()) return Verdict::forward();
  file->listing = walk.listing;
  file->listed = from + entries.size();
  unfinished = walk.listing->size() - file->listed > kMostWastedBytes ? file->status.st_ino : 0;
  file->has_lasting_offsets = walk.attributes.has_lasting_offsets != 0;
  table_of(request).set_offset(file, position);
  return Verdict::answer(std::ssize(entries));
}

// The host does its own reading ahead.
Verdict advise(Request& request) {
  const bool is_about_order =
      request.args[3] <= POSIX_FADV_WILLNEED && static_cast<i64>(request.args[1] | request.args[2]) >= 0;
  const auto file = table_of(request).find(request.fd_arg(0));
  // Bytes that only home has are worth reading from its disk.
  if (request.args[3] == POSIX_FADV_WILLNEED && file && !file->has_name_of_open) return Verdict::forward();
  return is_about_order && file && file->type == FileType::file ? Verdict::answer(0) : Verdict::forward();
}

}  // namespace omig::host::cached
