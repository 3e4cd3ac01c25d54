// SPDX-License-Identifier: Apache-2.0
// Serves the trapped calls of one visit. The event loop receives each notification and takes a plain call home and back
// by itself; a call that needs more is handed to a worker for that step.
#pragma once

#include "homed/host/sandbox/listener.h"
#include "homed/host/syscall/request.h"

namespace omig::host {

class SyscallServer final : public EventLoop::Source {
 public:
  SyscallServer(VisitContext& context, Fd listener) : context_(context), listener_(std::move(listener)) {}

  int fd() const override { return listener_.fd(); }
  bool on_ready(long events) override;
  bool is_waiting_for_replies() const override;

 private:
  struct Call;
  using CallPtr = std::shared_ptr<Call>;
  using Step = void (SyscallServer::*)(const CallPtr&);

  void begin(const seccomp_notif& notification);
  void decide(const CallPtr& call);
  void prepare(const CallPtr& call);
  void send_from_loop(const CallPtr& call);
  void send_from_worker(const CallPtr& call);
  void receive_on_loop(const CallPtr& call, std::span<const u8> to_send);
  void conclude(const CallPtr& call);
  void carry_out(const CallPtr& call, Verdict verdict, Step again);
  void on_worker(const CallPtr& call, Step step);
  void answer_unless_deferred(const CallPtr& call, i64 result);
  void answer(const CallPtr& call, i64 result);
  void answer_and_stop(const CallPtr& call, const Verdict& verdict);
  void answer_after_check(const CallPtr& call, i64 result);
  void go_home(const std::shared_ptr<GuestThread>& thread, u64 id, std::string reason);
  void interrupt(const std::shared_ptr<GuestThread>& thread, u64 id, bool had_begun);

  VisitContext& context_;
  const Listener listener_;
};

}  // namespace omig::host
