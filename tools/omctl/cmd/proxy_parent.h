// SPDX-License-Identifier: Apache-2.0
// A parent that stands in for its child: it passes signals on, stops when the child stops, and ends as the child ends.
//
// Both stay in the caller's process group, so terminals and pipelines work as usual. A signal to that group reaches the
// child by itself and must not be passed on, but siginfo does not say how a signal was addressed. So a third process,
// the witness, blocks all signals and is asked whether it has got the same one. It also does what a stopped or killed
// parent cannot.
#pragma once

#include <sys/resource.h>
#include <sys/types.h>

#include <chrono>
#include <csignal>

#include "lib/os/fd.h"

namespace omig {

class ProxyParent {
 public:
  // Returns as fork() does. The parent closes all of the caller's descriptors but stderr, so that pipes end in time.
  pid_t fork_child();
  // Returns what the child has used, and leaves it a zombie.
  rusage await_exit();
  // Waits for input after the child has ended. Returns false if a signal has asked this process to end meanwhile.
  static bool await_input(int fd, std::chrono::milliseconds timeout);
  // Reaps the child. Returns its exit status, or dies of its signal.
  int end_like_child() const;

 private:
  void start_witness();
  bool ask_witness(int request) const;
  void pass_on(const siginfo_t& signal) const;
  void stop_like_child(int signal) const;

  pid_t child_ = 0, witness_ = -1;
  Fd to_witness_;
};

}  // namespace omig
