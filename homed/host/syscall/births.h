// SPDX-License-Identifier: Apache-2.0
// fork, vfork and clone. The child or thread is made at home first, and gets the same number here. So the caller is
// stopped just before its call, a worker arranges all that, and then the kernel's own call makes the child, which the
// tracer adds to the visit.
#pragma once

#include "homed/host/process/guest.h"
#include "homed/host/sandbox/sandbox.h"

namespace omig::host {

class Births {
 public:
  // `await_port` waits, for at most the given time, until homed accepts connections for this host.
  Births(VisitContext& context, Sandbox& sandbox, Doorway& door, std::function<bool(milliseconds)> await_port)
      : context_(context), sandbox_(sandbox), door_(door), await_port_(std::move(await_port)) {}

  // For this long its guests must go home to fork. Any thread may call this.
  void refuse_forks_for(SteadyClock::duration time) { refused_until_ = SteadyClock::now() + time; }
  // This holds for all visits of the host, from their arrival on. Zero means no limit.
  static void set_most_children(u32 count) { most_children_ = count; }
  // Returns true while home may have a child that is neither a guest nor given up.
  bool is_forking() const { return forks_ != 0; }

  // Only the tracer may call the following.
  void on_seccomp_stop(GuestThread& thread, user_regs_struct regs);
  // The call has ended without a child. Returns true if it is issued again, here or at home.
  static bool on_failed_call(GuestThread& thread);
  void on_child_event(GuestThread& parent, bool by_vfork);
  // A child's first stop may be reported before its parent's event.
  void on_unknown_stop(pid_t tid);
  void on_unknown_exit(pid_t tid) { early_stops_.erase(tid); }
  static void on_parent_exit(GuestThread& thread);

 private:
  class Job;
  void bind_child(GuestThread& parent, pid_t child, bool by_vfork);
  std::shared_ptr<Guest> make_guest(Guest& parent, pid_t child, Birth& birth);

  VisitContext& context_;
  Sandbox& sandbox_;
  Doorway& door_;
  const std::function<bool(milliseconds)> await_port_;
  std::atomic<SteadyClock::time_point> refused_until_{};
  static inline std::atomic<u32> most_children_ = 0;
  std::atomic<u32> forks_ = 0;  // So many are being arranged.
  std::mutex numbering_;        // It is held from choosing a child's number until the kernel has used it.
  std::set<pid_t> early_stops_;
};

// Gives a new guest the signal link of its deputy.
void attach_signal_link(Guest& guest, Arrival ear, u32 abilities, u64 signalfds);

}  // namespace omig::host
