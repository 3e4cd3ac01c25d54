// SPDX-License-Identifier: Apache-2.0
// One call on its way to the deputy and back. The steps are separate so that the event loop can take those that do not
// block, and a worker the others.
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host {

class ForwardedCall {
 public:
  // `cut` is what a move or an earlier piece has left of this call.
  ForwardedCall(Request& request, CutCall cut) : request_(request), thread_(request.thread), cut_(cut) {}

  // Copies the call's input and marks the thread as in the call. Verdict::forward() means that the message is ready.
  Verdict prepare();
  std::span<const u8> message() const { return framed_.empty() ? call_.message : framed_; }
  // The guest is about to see the reply.
  void note_news() const;
  const std::vector<syscalls::Prepared::Piece>& outputs() const { return call_.pieces; }
  // Returns true if the caller must wait for the reply by conclude(), because that wait has a limit.
  bool has_deadline() const { return deadline_ns_ != 0; }
  // After the message has been sent: takes the reply and writes its output. It can be called again after
  // Verdict::needs_worker(). Verdict::forward() means that another ForwardedCall has to send the rest().
  Verdict conclude();
  CutCall rest() const {
    return transferred_ == 0 ? cut_ : CutCall{wire::CutShort::restart, cut_.done_bytes + transferred_};
  }
  // Returns what is to become of a call that will be issued again. No byte that has been written may be repeated.
  Verdict keep_progress(Verdict verdict);

 private:
  bool has_reply_flag(u32 flags) const { return (reply_.flags & flags) != 0; }
  bool is_cut_short() const { return has_reply_flag(wire::kReplyNotRun | wire::kReplyAborted); }
  bool is_cut_by_freeze() const { return thread_.call.view().aborting && request_.guest().freezing; }
  bool is_rest_of_vector() const;

  syscalls::Gathered gather_opening();
  i64 scatter();
  void note_signal_mask();
  bool begin();
  void add_frames();
  Verdict interrupt_before_start();
  bool reply_is_plain_and_here();
  bool receive_reply();
  bool receive_loads();
  bool finish_reply() { return output_.finish() && receive_loads(); }
  void abort_at_deadline();
  bool may_be_in_background();
  std::optional<Verdict> follow_job_control();
  bool home_lacks_memory();
  Verdict interrupt_empty_poll();
  Verdict take_reply();
  Verdict finish_cut_short();
  Verdict finish(i64 value);
  bool was_aborted_in_vain() const;
  bool has_rest_after_abort(i64 value);
  bool is_cut_generation(i64 value) const;
  void raise_own_signal();
  Verdict lose_deputy();

  Request& request_;
  GuestThread& thread_;
  const CutCall cut_;
  syscalls::Prepared call_;
  syscalls::Bytes framed_;  // This is the call with a fence before it, or loads and a sync signal behind it.
  u64 seq_ = 0, last_seq_ = 0, ticket_ = 0;
  std::optional<DeputyCall> loads_;  // See load_prefetch.h.
  std::optional<long> loaded_bytes_;
  u64 deadline_ns_ = 0, transferred_ = 0;
  bool timed_out_ = false;
  wire::Reply reply_;
  ReplyStream output_;
  std::optional<i64> result_;  // The reply has been taken, and only the row's `after` is left to do.
};

}  // namespace omig::host
