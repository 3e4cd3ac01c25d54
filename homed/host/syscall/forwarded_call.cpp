// SPDX-License-Identifier: Apache-2.0
#include "homed/host/syscall/forwarded_call.h"

#include <asm/termbits.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>

#include "homed/host/process/load_prefetch.h"
#include "homed/host/signal/local_waits.h"
#include "homed/host/signal/signal_relay.h"
#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"
#include "homed/host/syscall/home_waits.h"
#include "homed/host/syscall/protected_calls.h"
#include "homed/host/syscall/stream_writes.h"

namespace omig::host {
namespace {

// Refuses to copy more than the event loop has time for.
class BoundedMemory final : public syscalls::Memory {
 public:
  BoundedMemory(syscalls::Memory& memory, u64 most) : memory_(memory), left_(most) {}
  bool read(GuestAddr from, void* to, u64 bytes) override {
    exceeded_ = exceeded_ || bytes > left_;
    left_ -= std::min(bytes, left_);
    if (!exceeded_ && memory_.read(from, to, bytes)) return true;
    unreadable_.push_back({reinterpret_cast<void*>(from.value), bytes});
    return false;
  }
  bool write(GuestAddr to, const void* from, u64 bytes) override { return memory_.write(to, from, bytes); }
  bool exceeded() const { return exceeded_; }
  std::span<const iovec> unreadable() const { return unreadable_; }

 private:
  syscalls::Memory& memory_;
  u64 left_;
  bool exceeded_ = false;
  std::vector<iovec> unreadable_;
};

std::array<Argument, 6> open_arguments(Opening& opening) {
  return {opening.directory,
          Argument::text(opening.path),
          opening.flags,
          opening.mode,
          0,
          Argument::describe(&opening.described)};
}

bool writes_to_pipe(const Request& request) {
  return request.file && cached::table_of(request).lock(request.file)->type == OpenFile::Type::pipe;
}

// An abort would end such a copy with the count so far, which natively only a signal does. Returns nothing if it takes
// a worker to find out.
std::optional<bool> copies_to_file(Request& request) {
  if (request.row.nr != SYS_sendfile) return request.row.nr == SYS_copy_file_range;
  const OpenFile::Type type = request.file ? cached::table_of(request).lock(request.file)->type : OpenFile::Type{};
  if (type != OpenFile::Type::unknown) return type == OpenFile::Type::file;
  if (!request.may_block) return std::nullopt;
  struct stat target{};
  return request.home.stat(request.fd_arg(0), &target) >= 0 && S_ISREG(target.st_mode);
}

// Returns true if SIGTTIN or SIGTTOU has any effect when the thread uses its terminal in the background.
bool takes(int signal, const GuestThread& thread) {
  const auto masks = thread.masks();
  return masks && ((masks->blocked | masks->ignored) & signal_bit(signal)) == 0;
}

// EIO may also come from a disk, from a master without a slave, or from a terminal that was hung up.
bool reads_own_terminal(Request& request) {
  const HomeFd fd = request.fd_arg(request.row.nr == SYS_sendfile ? 1 : 0);
  i32 number = 0;
  const auto has = [&](u64 command) {
    return request.home.call(SYS_ioctl, {fd, command, Argument::out(writable_bytes_of(&number))}) == 0;
  };
  return has(TIOCGPGRP) && !has(TIOCGPTN);
}

// A background job may write to its terminal unless that has TOSTOP. Older engines do not look for it.
bool needs_foreground(Request& request) {
  termios settings{};
  return request.row.nr == SYS_ioctl ||
         (request.home.call(SYS_ioctl, {request.args[0], TCGETS, Argument::out(writable_bytes_of(&settings))}) == 0 &&
          (settings.c_lflag & TOSTOP) != 0);
}

}  // namespace

// Only `write`, `sendto` and `recvfrom` can be continued in the guest's registers, and so after a move.
bool ForwardedCall::is_rest_of_vector() const {
  return cut_.done_bytes != 0 && !transfers_all(request_.row.nr, request_.args.data());
}

Verdict ForwardedCall::keep_progress(Verdict verdict) {
  const bool goes_home = verdict.kind == Verdict::Kind::go_home;
  if (is_rest_of_vector() && (goes_home || verdict.kind == Verdict::Kind::interrupt)) {
    thread_.restart.cut = {};
    return Verdict::answer(static_cast<i64>(cut_.done_bytes));
  }
  if (goes_home) thread_.restart.cut = cut_;
  return verdict;
}

Verdict ForwardedCall::prepare() {
  if (cut_.done_bytes != 0 && has_lost_descriptor(request_)) return Verdict::answer(static_cast<i64>(cut_.done_bytes));
  const std::optional<bool> copies_file = copies_to_file(request_);
  if (!copies_file) return Verdict::needs_worker();
  thread_.copies_file = *copies_file;
  std::array<u64, 6> args = request_.args;
  const syscalls::DataPart part{is_rest_of_vector() ? cut_.done_bytes : 0, bytes_per_piece(request_)};
  if (transfers_all(request_.row.nr, args.data())) {
    args[1] += cut_.done_bytes;
    args[2] -= cut_.done_bytes;
    // BoundedMemory would refuse it too, but only after a buffer of that size has been cleared.
    if (!request_.may_block && args[2] > wire::kMaxRecord) return Verdict::needs_worker();
  }
  BoundedMemory memory(request_.memory, request_.may_block ? ~0ULL : wire::kMaxRecord);
  const syscalls::Gathered gathered =
      request_.opening ? gather_opening() : syscalls::gather(request_.row, args.data(), memory, &call_, part);
  if (memory.exceeded()) return Verdict::needs_worker();
  if (gathered == syscalls::Gathered::error) return Verdict::answer(call_.error);
  if (gathered == syscalls::Gathered::come_home) {
    if (may_be_stream_write(request_)) {
      if (!request_.may_block) return Verdict::needs_worker();
      if (find_stream(request_)) return prepare();
    }
    return Verdict::go_home("it needs " + std::string(request_.row.name));
  }
  if (Verdict verdict = check_buffers(request_, memory.unreadable(), call_); verdict.kind != Verdict::Kind::forward)
    return verdict;
  deadline_ns_ = shorten_wait(request_, &call_);
  if (request_.completes_checkpoint) add_completion(request_, &call_);
  note_signal_mask();
  if (!begin()) return interrupt_before_start();
  if (thread_.has_signal_for_poll()) {  // The call must end at once, and the scan sees to that.
    thread_.signal_queued = true;
    request_.guest().signals->request_scan();
  }
  return Verdict::forward();
}

// The path is the very one that the cache was asked for, whatever another thread writes to its place.
syscalls::Gathered ForwardedCall::gather_opening() {
  call_.message = encode_call(SYS_openat, open_arguments(*request_.opening));
  return syscalls::Gathered::ready;
}

i64 ForwardedCall::scatter() {
  if (!request_.opening) return syscalls::scatter(call_, reply_, output_, request_.memory);
  const u8* const bytes = reply_.out_bytes <= ReplyStream::kMostAtOnce ? output_.take(reply_.out_bytes) : nullptr;
  if (bytes != nullptr) decode_outputs(reply_.ret, open_arguments(*request_.opening), {bytes, reply_.out_bytes});
  return reply_.ret;
}

void ForwardedCall::note_signal_mask() {
  const syscalls::Waiting& waiting = request_.row.waiting;
  u64 address = waiting.mask_argument ? request_.args.at(*waiting.mask_argument) : 0;
  if (address != 0 && waiting.mask_is_indirect) address = request_.read<u64>(address).value_or(0);
  const std::optional<u64> mask = address != 0 ? request_.read<u64>(address) : std::nullopt;
  if (!mask) return;
  thread_.call.set_mask(mask);
  thread_.restart.mask_address = address;
}

// The rest of a vector is sent in spite of a freeze, and aborted. Home then writes what fits, so a program that does
// not block still gets a short count only from a full buffer.
bool ForwardedCall::begin() {
  const bool abortable = request_.row.restart != syscalls::Restart::never;
  const bool is_cut = abortable && request_.guest().freezing;
  if (is_cut && !is_rest_of_vector()) return false;
  call_.frame().seq = seq_ = thread_.deputy.next_seq();
  thread_.call.begin(abortable ? std::optional(seq_) : std::nullopt, request_.head_start);
  if (is_cut) request_.guest().signals->abort_call(thread_);
  request_.guest().calls.count_home();
  add_frames();
  last_seq_ = thread_.deputy.last_seq();
  return true;
}

void ForwardedCall::add_frames() {
  GuestCache& cache = request_.guest().cache;
  framed_.clear();
  ticket_ = 0;
  loaded_bytes_.reset();
  LoadPrefetch* const prefetch = thread_.load_prefetch();
  if (prefetch != nullptr) prefetch->begin({request_.row.nr, request_.args[0]});
  constexpr size_t kMostCopiedBytes = 2 << 20;  // Copying more would cost as much as the round trip that it may save.
  if (request_.may_block && call_.message.size() > kMostCopiedBytes) return thread_.deputy.send_fence();
  if (prefetch != nullptr) loads_ = prefetch->request();
  const wire::Frame fence{wire::kFence, 0, cache.flush(request_.may_block)};
  const std::optional<SyncCall> sync = cache.names.sync_call();
  if (fence.seq == 0 && !sync && !loads_) return;
  const auto append = [&](std::span<const u8> bytes) {
    framed_.resize(framed_.size() + bytes.size());
    std::copy_n(bytes.data(), bytes.size(), framed_.data() + framed_.size() - bytes.size());
  };
  if (fence.seq != 0) append(bytes_of(fence));
  append(call_.message);
  if (loads_) append(encode_call(loads_->nr, loads_->arguments, thread_.deputy.next_seq()));
  if (!sync) return;
  ticket_ = sync->ticket;
  append(encode_call(SYS_rt_tgsigqueueinfo, sync->arguments(), thread_.deputy.next_seq(),
                     wire::kCallUnanswered | wire::kCallHarmless));
}

// Neither the ticket nor the loads cover what a handler has asked afterwards.
void ForwardedCall::note_news() const {
  Guest& guest = request_.guest();
  const bool is_latest = thread_.deputy.last_seq() == last_seq_;
  guest.cache.news().note(is_latest ? ticket_ : 0, guest.home_pid, reply_.signals);
  if (LoadPrefetch* const prefetch = thread_.load_prefetch(); prefetch != nullptr && is_latest && loaded_bytes_)
    prefetch->accept(*loaded_bytes_);
}

Verdict ForwardedCall::interrupt_before_start() {
  thread_.restart.kind = request_.row.restart;
  thread_.restart.cut = cut_;
  return Verdict::interrupt(false);
}

Verdict ForwardedCall::lose_deputy() {
  request_.guest().on_deputy_lost();
  return Verdict::ended();
}

// Returns true if all of the reply has come, and nothing in it makes the host wait or ask home again.
bool ForwardedCall::reply_is_plain_and_here() {
  struct {
    wire::Frame frame;
    wire::Reply reply;
  } head{};
  const std::span<const u8> here = thread_.deputy.link().buffered();
  if (loads_ || here.size() < sizeof head) return false;
  std::memcpy(&head, here.data(), sizeof head);
  const wire::Reply& reply = head.reply;
  return head.frame.type == wire::Type::reply && head.frame.seq == seq_ &&
         head.frame.bytes == sizeof reply + reply.out_bytes && here.size() >= sizeof head + reply.out_bytes &&
         (reply.flags & ~wire::kReplyPastImage) == 0 && reply.ret != -EIO && !thread_.call.view().aborting &&
         request_.guest().signals->has_queued(reply.signals) && !request_.guest().freezing &&
         !request_.guest().files.is_paging() && request_.guest().cache.outbox.is_done(request_.awaited_batch);
}

// Waits until a file's own time-out is over, and has the call given up then.
void ForwardedCall::abort_at_deadline() {
  constexpr long kShortestNs = 1'000'000;  // The call must have begun, for it may find what has come meanwhile.
  SealedLink& link = thread_.deputy.link();
  pollfd reply{link.get(), POLLIN, 0};
  timespec left = time_left(deadline_ns_);
  if (left.tv_sec == 0) left.tv_nsec = std::max(left.tv_nsec, kShortestNs);
  int ready = link.has_input() ? 1 : -1;
  while (ready < 0 && (ready = ppoll(&reply, 1, &left, nullptr)) < 0 && errno == EINTR) left = time_left(deadline_ns_);
  timed_out_ = ready == 0 && request_.guest().signals->abort_call(thread_);
}

bool ForwardedCall::receive_reply() {
  if (has_deadline()) abort_at_deadline();
  if (!output_.begin(thread_.deputy.link(), seq_, &reply_)) return false;
  Guest& guest = request_.guest();
  guest.call_bytes += call_.message.size() + reply_.out_bytes;
  if (has_reply_flag(wire::kReplyPastImage) && (call_.call().flags & wire::kCallHarmless) == 0 && reply_.ret >= 0)
    ++guest.protection.effects;
  guest.take_reply(reply_);
  return !output_.is_off_link() || receive_loads();
}

// No other call can use the link before this.
bool ForwardedCall::receive_loads() {
  const std::optional<DeputyCall> loads = std::exchange(loads_, std::nullopt);
  if (!loads) return true;
  wire::Reply reply;
  std::vector<u8> output;
  if (!host::receive_reply(thread_.deputy.link(), seq_ + 1, &reply, &output) ||
      !decode_outputs(reply.ret, loads->arguments, output))
    return false;
  request_.guest().take_reply(reply);
  loaded_bytes_ = reply.ret;
  return true;
}

// The deputy blocks SIGTTIN and SIGTTOU, with which the kernel stops background jobs.
bool ForwardedCall::may_be_in_background() {
  return has_reply_flag(wire::kReplyInBackground) ||
         (reply_.ret == -EIO && request_.row.waiting.stops_in_background && takes(SIGTTIN, thread_));
}

// The kernel signals the whole group, and tries the call again only after the thread has taken all its signals. A
// deputy would stop again before it has passed them on, so the program goes home. Returns nothing if there is a new
// reply.
std::optional<Verdict> ForwardedCall::follow_job_control() {
  if (!finish_reply()) return lose_deputy();
  thread_.call.end();
  const bool is_read = !has_reply_flag(wire::kReplyInBackground);
  if (is_read ? reads_own_terminal(request_) : takes(SIGTTOU, thread_) && needs_foreground(request_)) {
    if (const auto masks = thread_.masks(); masks && masks->unblocked_pending() != 0) return interrupt_before_start();
    return Verdict::go_home("it uses its terminal in the background");
  }
  if (is_read) {
    request_.result_at_home = reply_.ret;
    return finish(reply_.ret);
  }
  call_.edit_call([](wire::Call& call) { call.flags &= ~wire::kCallMindsBackground; });
  if (!begin()) return interrupt_before_start();
  if (!thread_.deputy.link().send(message().data(), message().size()) || !receive_reply()) return lose_deputy();
  return std::nullopt;
}

// What the deputy needs for a large call counts against the program's own limits. If the process could not go home for
// that the last time, it gets the error.
bool ForwardedCall::home_lacks_memory() {
  constexpr u64 kAlwaysThere = 0x8000;
  const wire::Call sent = call_.call();
  const bool large = sent.scratch_bytes + 8ULL * sent.relocs + 64ULL * sent.outs > kAlwaysThere;
  thread_.restart.tried_home = reply_.ret == -ENOMEM && large && !thread_.restart.tried_home;
  return thread_.restart.tried_home;
}

// Nothing was ready, and a signal is. Natively the handler runs even if the call need not wait.
Verdict ForwardedCall::interrupt_empty_poll() {
  if (!request_.row.waiting.keeps_sets) syscalls::scatter(call_, reply_, output_, request_.memory);
  if (!finish_reply()) return lose_deputy();
  remember_wait(request_, reply_, false);
  thread_.restart.kind = request_.row.restart;
  return Verdict::interrupt(true);
}

Verdict ForwardedCall::conclude() {
  if (!result_) {
    if (!request_.may_block && !reply_is_plain_and_here()) return Verdict::needs_worker();
    Verdict verdict = take_reply();
    if (!result_) return verdict;
    result_ = cached::after_call(request_, *result_);
    if (request_.may_open_proc_file && *result_ >= 0) request_.guest().proc_files.suspect(home_fd(*result_));
  }
  const auto after = handlers_of(request_.row.handler).after;
  return after != nullptr ? after(request_, *result_) : Verdict::answer(*result_);
}

Verdict ForwardedCall::take_reply() {
  if (!receive_reply()) return lose_deputy();
  if (may_be_in_background())
    if (std::optional<Verdict> verdict = follow_job_control()) return *verdict;
  if (home_lacks_memory()) {
    if (!finish_reply()) return lose_deputy();
    return Verdict::go_home("its home has no memory for a call's bytes, or lets it have none (ulimit -v, -d)");
  }
  if (is_cut_short()) return finish_cut_short();
  if (reply_.ret == 0 && request_.row.waiting.signal_beats_timeout && !request_.guest().freezing &&
      thread_.has_signal_for_poll())
    return interrupt_empty_poll();
  request_.result_at_home = reply_.ret;
  const i64 value = scatter();
  return finish_reply() ? finish(value) : lose_deputy();
}

Verdict ForwardedCall::finish_cut_short() {
  RestartState& restart = thread_.restart;
  const bool had_begun = has_reply_flag(wire::kReplyAborted);
  const bool program_sees_it = had_begun && !request_.guest().freezing;
  // This comes before anything is written, for the time left may go to where the time wanted is read (sleep(3)).
  remember_wait(request_, reply_, is_cut_by_freeze());
  if (program_sees_it || !request_.row.waiting.reports_time_left)
    syscalls::scatter(call_, reply_, output_, request_.memory);
  if (!finish_reply()) return lose_deputy();
  if (timed_out_) restart.wait_deadline_ns = 0;
  if (cut_.done_bytes != 0 && !timed_out_ && was_aborted_in_vain()) return Verdict::forward();
  if (cut_.done_bytes != 0 && (timed_out_ || program_sees_it))
    return Verdict::answer(static_cast<i64>(cut_.done_bytes));
  if (timed_out_) return Verdict::answer(result_of_timeout(request_));
  // The abort has overtaken the call, but the signal came after it and must end it. The scan aborts it again, but
  // only after the time that a large message or a fence has just taken, or the abort would win for ever.
  if (!had_begun && cut_.how == wire::CutShort::no && !request_.guest().freezing && !request_.completes_checkpoint) {
    constexpr SteadyClock::duration kMostAtFirst = milliseconds(100);  // That time may include a stop of home.
    request_.head_start =
        std::max(2 * request_.head_start, std::min(SteadyClock::now() - thread_.call.view().since, kMostAtFirst));
    request_.guest().signals->request_scan();
    return Verdict::forward();
  }
  restart.kind = has_reply_flag(wire::kReplyTimesOut) ? syscalls::Restart::always_eintr : request_.row.restart;
  restart.cut = cut_;
  if (had_begun)
    restart.cut.how = restart.kind == syscalls::Restart::restartable ? wire::CutShort::restart : wire::CutShort::eintr;
  return Verdict::interrupt(had_begun);
}

// Another thread may have taken the signal. A checkpoint has already taken the call's result.
bool ForwardedCall::was_aborted_in_vain() const {
  if (!thread_.call.view().aborting || request_.guest().freezing || request_.completes_checkpoint) return false;
  const std::optional<SignalMasks> masks = thread_.masks();
  return masks && masks->unblocked_pending() == 0;
}

// Returns true if an abort has ended a transfer with the count so far, and the rest of it can follow.
bool ForwardedCall::has_rest_after_abort(i64 value) {
  if (value <= 0 || !request_.may_block || !thread_.call.view().aborting || timed_out_ ||
      has_reply_flag(wire::kReplySigpipe))
    return false;
  if (!transfers_all(request_.row.nr, request_.args.data()))
    return std::cmp_less(value, call_.data_bytes) && is_divisible(request_);
  if (cut_.done_bytes + static_cast<u64>(value) >= request_.args[2]) return false;
  i32 type = 0;
  return !request_.row.waiting.whole_on_streams ||
         (request_.home.socket_option(request_.fd_arg(0), SO_TYPE, writable_bytes_of(&type)) == 0 &&
          type == SOCK_STREAM);
}

// Returns true if the host has needlessly ended a read of zeros or random bytes, which can simply begin again.
bool ForwardedCall::is_cut_generation(i64 value) const {
  if (value <= 0 || value % kPageSize != 0 || request_.row.cached != syscalls::Cached::read || !request_.may_block ||
      !(is_cut_by_freeze() || was_aborted_in_vain()))
    return false;
  struct stat file{};
  return std::cmp_less(value, std::min(Transfer(request_).bytes(), syscalls::kMaxTransfer)) &&
         request_.home.stat(request_.fd_arg(0), &file) >= 0 && generates_bytes(file);
}

Verdict ForwardedCall::finish(i64 value) {
  RestartState& restart = thread_.restart;
  if (is_cut_generation(value)) return interrupt_before_start();
  note_piece(request_, call_, value);
  transferred_ = std::max<i64>(value, 0);
  if (call_.has_more_data && transferred_ == call_.data_bytes) return Verdict::forward();
  if (has_rest_after_abort(value)) {
    if (was_aborted_in_vain()) return Verdict::forward();
    if (request_.guest().freezing && transfers_all(request_.row.nr, request_.args.data())) {
      restart.cut = rest();
      return Verdict::interrupt(false);
    }
  }
  if (cut_.done_bytes != 0) {
    // A socket raises no signal once a call has sent anything.
    if (has_reply_flag(wire::kReplySigpipe) && (value > 0 || writes_to_pipe(request_))) raise_own_signal();
    return Verdict::answer(static_cast<i64>(cut_.done_bytes + transferred_));
  }
  restart.at_home = false;
  restart.wait_deadline_ns = 0;
  if (has_reply_flag(wire::kReplySigpipe | wire::kReplySigxfsz)) raise_own_signal();
  result_ = value;
  return Verdict::answer(value);
}

// Natively a fatal signal decides the status when it is sent, as Ctrl-C does for a writer whose reader dies of it too.
void ForwardedCall::raise_own_signal() {
  if (const auto masks = thread_.masks();
      masks && (masks->unblocked_pending() & ~(masks->caught | unwanted_signals(*masks) | kStopSignals)) != 0)
    return;
  Guest& guest = request_.guest();
  siginfo_t info{};
  info.si_signo = has_reply_flag(wire::kReplySigpipe) ? SIGPIPE : SIGXFSZ;
  info.si_code = SI_USER;
  info.si_pid = guest.home_pid.value;
  info.si_uid = guest.context.facts.home_uid;
  thread_.call.begin();  // There is nothing to abort any more.
  guest.signals->deliver(thread_, info);
}

}  // namespace omig::host
