// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/protected_calls.h"

#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <climits>
#include <ranges>

#include "homed/host/fault.h"
#include "homed/host/ptrace/freeze.h"
#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"
#include "lib/wire/completion.h"

namespace omig::host {
namespace {

class ProtectedCall {
 public:
  ProtectedCall(Request& request, Recovery& recovery) : request_(request), recovery_(recovery) {}

  // Where the row tells that a checkpoint is needed, the file layer does not hear of the call before that.
  Verdict decide() {
    if (const char* const reason = why_only_at_home()) return Verdict::go_home(reason);
    if (is_private()) return dispatch(request_);
    if (std::optional<Verdict> verdict = request_.at_home ? std::nullopt : hold()) return *verdict;
    const bool is_behind_held = !request_.is_covered && !held_.is_empty();
    if (is_behind_held && !may_pass_held_calls()) return Verdict::checkpoint();
    const bool may_reopen_locked = effect_ == wire::kCallOpens && guest_.cache.descriptors.has_locks();
    if (may_reopen_locked && !request_.may_block) return Verdict::needs_worker();
    request_.completes_checkpoint =
        is_surely_side_effect() || seeks_in_output_of_threads() || (may_reopen_locked && opens_file_again());
    if (request_.completes_checkpoint && may_follow_undone_read())
      return Verdict::go_home("it is protected, and its threads share an offset that no recovery could set back");
    if (request_.completes_checkpoint && !request_.is_covered) return Verdict::checkpoint();
    Verdict verdict = dispatch(request_);
    if (verdict.kind != Verdict::Kind::forward) return verdict;
    if (is_behind_held && has_path()) return Verdict::checkpoint();  // It may name a file that has held writes.
    if (effect_ == wire::kCallOpens && !request_.may_block) return Verdict::needs_worker();
    request_.completes_checkpoint =
        (may_reopen_locked && request_.completes_checkpoint) || seeks_in_output_of_threads() || !can_be_undone();
    return request_.completes_checkpoint && !request_.is_covered ? Verdict::checkpoint() : verdict;
  }

 private:
  using Cached = syscalls::Cached;
  using Handler = syscalls::Handler;
  using Type = OpenFile::Type;

  template <typename T>
  static bool is_among(T value, std::initializer_list<T> values) {
    return std::ranges::count(values, value) != 0;
  }
  bool has_path() const {
    return std::ranges::count(row_.args, syscalls::ShapeKind::path, &syscalls::Shape::kind) != 0;
  }
  DescriptorTable::Locked find(size_t argument = 0) const {
    return guest_.cache.descriptors.find(request_.fd_arg(argument));
  }
  u64 transfer_bytes() const {
    u64 bytes = 0;
    for (const iovec& piece : buffers_of(request_)) bytes += std::min(piece.iov_len, kMostBytesPerCall);
    return bytes;
  }

  // These take several steps at home, or change what no checkpoint has.
  const char* why_only_at_home() const {
    if (row_.handler == Handler::exit) return "it is protected, and a thread ends";
    if (row_.handler == Handler::close_range && (request_.args[2] & CLOSE_RANGE_UNSHARE) != 0)
      return "it is protected, and unshares its descriptors";
    if (row_.handler == Handler::write && transfer_bytes() > syscalls::kMaxTransfer)
      return "it is protected, and writes more than 64 MiB at once";
    if (row_.handler == Handler::read && request_.is_covered && transfer_bytes() > syscalls::kMaxTransfer)
      return "it is protected, and reads more than 64 MiB at once";
    const bool changes_mapping = is_among<u32>(row_.nr, {SYS_munmap, SYS_mprotect, SYS_msync}) &&
                                 guest_.remote.touches(request_.args[0], request_.args[1]);
    return changes_mapping ? "it is protected, and changes a shared mapping" : nullptr;
  }

  // Returns true if it has nothing to do with files, and no effect at home that the journal lacks.
  bool is_private() const {
    return !is_among(row_.route, {syscalls::Route::home, syscalls::Route::special}) ||
           is_among(row_.handler,
                    {Handler::madvise, Handler::mbind, Handler::membarrier, Handler::sigaction, Handler::arch_prctl}) ||
           (row_.nr == SYS_mmap && (request_.args[3] & MAP_ANONYMOUS) != 0) ||
           (effect_ == wire::kCallHarmless &&
            (is_among(row_.cached, {Cached::identity, Cached::constant, Cached::limit, Cached::local_first}) ||
             is_among(row_.handler, {Handler::rusage, Handler::times})));
  }

  // Returns true if the held calls cannot change its outcome, and nobody learns of it.
  bool may_pass_held_calls() const {
    if (row_.handler == Handler::exit_group) return guest_.thread_count() == 1;
    if (is_among(row_.cached, {Cached::open, Cached::read_link}) && held_.has_close()) return false;
    if (!is_among(row_.cached,
                  {Cached::stat, Cached::access, Cached::read_link, Cached::get_cwd, Cached::open, Cached::read,
                   Cached::seek, Cached::list, Cached::control, Cached::advise, Cached::close, Cached::map}))
      return false;
    if (row_.cached != Cached::map && (row_.args[0].kind != syscalls::ShapeKind::fd || request_.int_arg(0) < 0))
      return true;
    const auto file = find(row_.cached == Cached::map ? 4 : 0);
    return file && file->type != Type::unknown && file->status.st_ino != 0 && !held_.concerns(file->status);
  }

  bool changes_only_new_descriptor() const {
    const auto command = static_cast<u32>(request_.args[1]);
    return (row_.nr == SYS_close || (row_.nr == SYS_fcntl && is_among<u32>(command, {F_SETFD, F_SETFL})) ||
            (row_.nr == SYS_ioctl && is_among<u32>(command, {FIOCLEX, FIONCLEX}))) &&
           recovery_.is_new(request_.fd_arg(0));
  }

  // Other handlers may do without home.
  bool is_surely_side_effect() const {
    return (effect_ == 0 || effect_ == wire::kCallCloses) && row_.cached != Cached::umask &&
           is_among(row_.handler, {Handler::none, Handler::flock, Handler::open, Handler::open_other,
                                   Handler::descriptor, Handler::close_range, Handler::write}) &&
           !changes_only_new_descriptor();
  }

  // Another thread may read between the checkpoint and this transfer. To undo that would undo this one too.
  bool may_follow_undone_read() const {
    const auto has_undone_reads = [&](size_t argument) {
      const auto file =
          row_.args.at(argument).kind == syscalls::ShapeKind::fd ? find(argument) : DescriptorTable::Locked();
      return file && file->type == Type::file && file->is_readable() && file->sharing != OpenFile::Sharing::active;
    };
    return guest_.thread_count() > 1 &&
           is_among<u32>(row_.nr, {SYS_read, SYS_readv, SYS_preadv2, SYS_write, SYS_writev, SYS_pwritev2, SYS_sendfile,
                                   SYS_splice, SYS_copy_file_range}) &&
           std::ranges::any_of(std::views::iota(0UZ, row_.args.size()), has_undone_reads);
  }

  // To undo it would also undo another thread's covered write. Outputs are too common to go home for that.
  bool seeks_in_output_of_threads() const {
    if (row_.cached != Cached::seek || guest_.thread_count() == 1) return false;
    const auto file = find();
    return file && file->type == Type::file && !file->is_readable() && file->is_writable();
  }

  // To set an offset back would also undo what another process has read meanwhile.
  bool can_be_undone() const {
    if (effect_ == wire::kCallOpens) return opens_plain_file();
    if (effect_ != wire::kCallReads) return effect_ == wire::kCallHarmless || changes_only_new_descriptor();
    if (recovery_.is_new(request_.fd_arg(0))) return true;
    const auto file = find();
    return file && is_among(file->type, {Type::file, Type::directory}) && file->sharing != OpenFile::Sharing::active;
  }

  // Returns nothing if the open will fail, which has no effect.
  std::optional<struct stat> file_to_open() const {
    const size_t at = row_.nr == SYS_open ? 0 : 1;
    std::string path;
    struct stat status{};
    const bool exists = request_.memory.read_string(GuestAddr{request_.args.at(at)}, &path, PATH_MAX) == 0 &&
                        request_.home.stat(at == 0 ? HomeFd{AT_FDCWD} : request_.fd_arg(0), path, &status) >= 0;
    return exists ? std::optional(status) : std::nullopt;
  }

  // Somebody may notice the open of a FIFO or of a device.
  bool opens_plain_file() const {
    if ((request_.args.at(row_.nr == SYS_open ? 1 : 2) & O_PATH) != 0) return false;
    const std::optional<struct stat> file = file_to_open();
    return !file || S_ISREG(file->st_mode) || S_ISDIR(file->st_mode);
  }

  // To close the new descriptor at a recovery would end the record locks of the older one.
  bool opens_file_again() const {
    const std::optional<struct stat> file = file_to_open();
    return file && guest_.cache.descriptors.count_of(file->st_ino) != 0;
  }

  // A remote mapping could be of the same file, and a load from it would miss the held bytes.
  std::optional<Verdict> hold() {
    if (!is_among(row_.cached, {Cached::write, Cached::close, Cached::sync}) || !guest_.cache.is_on() ||
        !guest_.can_post() || !guest_.remote.is_empty() || guest_.proc_files.is_suspected(request_.fd_arg(0)) ||
        request_.thread.restart.cut.how != wire::CutShort::no)
      return std::nullopt;
    if (row_.cached == Cached::close) guest_.cache.descriptors.take_back();
    auto file = find();
    if (!file) return std::nullopt;
    if (row_.cached == Cached::close) {
      const bool fits = file->type == Type::file && file->closes_at_once && !held_.is_empty() &&
                        !recovery_.is_new(request_.fd_arg(0));
      if (!fits || !held_.add(file->status, {SYS_close, {request_.args[0]}})) return std::nullopt;
      guest_.protection.note_effect();  // Others may be waiting for the finished file, or for its lock.
      return Verdict::answer(-held_.take_error(file->status));
    }
    if (const int error = held_.take_error(file->status); error != 0) return Verdict::answer(-error);
    file.lock.unlock();
    return row_.cached == Cached::write ? hold_write(file) : std::nullopt;
  }

  // It takes the credit of a posted write, so nothing that can be foreseen makes it fail. A file on a server is left
  // out, because its close must report a lack of space.
  std::optional<Verdict> hold_write(DescriptorTable::Locked& file) {
    constexpr u64 kMostOnLoop = 256 << 10;
    Transfer transfer(request_);
    const u64 size = transfer.bytes();
    if (size == 0 || size > wire::kMostPostedBytes || transfer.offset() > cached::kLargestOffset) return std::nullopt;
    file.lock.lock();
    if (file->type == Type::null && file->is_writable()) return Verdict::answer(static_cast<i64>(size));
    if (!is_among(file->type, {Type::file, Type::unknown})) return std::nullopt;
    const bool asks = file->credit < size;
    if (asks && held_.concerns(file->status)) return std::nullopt;
    file.lock.unlock();
    if (!request_.may_block && (asks || size > kMostOnLoop)) return Verdict::needs_worker();
    if (asks) cached::describe(request_, file.file, false);
    const std::optional<syscalls::Bytes> bytes = transfer.gather();
    DescriptorTable::HomeCall call(guest_.cache.descriptors);
    call.moves_offset(request_.fd_arg(0));
    const std::lock_guard lock(file.lock);
    const u32 nr = transfer.offset() ? SYS_pwrite64 : SYS_write;
    const wire::PostedCall write{nr, {request_.args[0], 0, 0, transfer.offset().value_or(0)}};
    if (!bytes || file->type != Type::file || !file->closes_at_once || file->credit < size ||
        !held_.add(file->status, write, *bytes))
      return std::nullopt;
    file->credit -= size;
    // No seek passes held writes, so only those with an offset can each take a page of their own.
    guest_.cache.descriptors.take_space(transfer.offset() ? page_up(size) : size);
    guest_.call_bytes += size;
    return Verdict::answer(static_cast<i64>(size));
  }

  Request& request_;
  Recovery& recovery_;
  Guest& guest_ = request_.guest();
  HeldCalls& held_ = recovery_.held();
  const syscalls::Row& row_ = request_.row;
  const u32 effect_ = syscalls::effect_flags(row_, request_.args.data());
};

}  // namespace

// The calls of a frozen thread are the tracer's.
Verdict dispatch_protected(Request& request, Recovery& recovery) {
  return request.thread.trace.frozen ? dispatch(request) : ProtectedCall(request, recovery).decide();
}

void note_protected_result(const Request& request, Recovery& recovery, i64 result) {
  const u32 nr = request.row.nr;
  if (request.completes_checkpoint) fault_point("call-completed");
  if (nr == SYS_close) recovery.set_new(request.fd_arg(0), false);
  if (request.row.effect == syscalls::Effect::opens && result >= 0)
    recovery.set_new(home_fd(result), !request.completes_checkpoint);
  // The program may be about to wait for that timer, and should be waiting in the checkpoint when its signal comes.
  if (nr == SYS_alarm || nr == SYS_setitimer || nr == SYS_timer_settime) request.guest().protection.note_effect();
}

void add_completion(const Request& request, syscalls::Prepared* call) {
  const auto append = [&](std::span<const u8> bytes) {
    call->message.insert(call->message.end(), bytes.begin(), bytes.end());
    call->frame().bytes += bytes.size();
  };
  const bool restarts = request.row.restart == syscalls::Restart::restartable;
  append(bytes_of(wire::Completion{restarts ? wire::CutShort::restart : wire::CutShort::eintr,
                                   transfers_all(request.row.nr, request.args.data()) ? 1U : 0U}));
  for (const syscalls::Prepared::Piece& piece : call->pieces) {
    const auto& [to, bytes] = piece.target;
    append(
        bytes_of(wire::Destination{piece.out, piece.offset, to.value, bytes, piece.min_ret, piece.optional ? 1U : 0U}));
    request.guest().protection.recovery->note_output(Range(page_down(to.value), page_up(to.value + bytes)));
  }
  call->edit_call([](wire::Call& described) { described.flags |= wire::kCallCompletes; });
}

void stage_held_calls(Request& request) {
  // With more threads, whatever is held was written after this call had begun.
  if (!has_held_calls(request.guest()) || request.guest().thread_count() > 1) return;
  request.guest().protection.recovery->held().stage([&](wire::Type type, std::span<const u8> body) {
    std::vector<u8> staged(sizeof(wire::Staged) + sizeof(wire::Frame) + body.size());
    const wire::Frame frame{type, static_cast<u32>(body.size())};
    std::ranges::copy(body, std::ranges::copy(bytes_of(frame), staged.begin() + sizeof(wire::Staged)).out);
    return request.home.tell(wire::Type::stage, staged);
  });
  fault_point("exit-staged");
}

}  // namespace omig::host
