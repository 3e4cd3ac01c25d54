// SPDX-License-Identifier: Apache-2.0
// Keeps a command alive until what it has started is on record or undone. Its children still end at once.
#pragma once

#include <algorithm>
#include <array>
#include <csignal>
#include <cstdio>

namespace omig::deploy {

class DelayedSignals {
 public:
  DelayedSignals() {
    sigset_t delayed;
    sigemptyset(&delayed);
    for (const int signal : kSignals) sigaddset(&delayed, signal);
    sigprocmask(SIG_BLOCK, &delayed, &before_);
  }
  DelayedSignals(const DelayedSignals&) = delete;
  DelayedSignals& operator=(const DelayedSignals&) = delete;
  ~DelayedSignals() {
    std::fflush(stdout);
    sigprocmask(SIG_SETMASK, &before_, nullptr);
  }

  // A blocked signal is pending even if it is ignored, as SIGHUP is under nohup.
  static bool has_one_come() {
    sigset_t pending;
    return sigpending(&pending) == 0 && std::ranges::any_of(kSignals, [&](int signal) {
             struct sigaction action{};
             return sigismember(&pending, signal) == 1 && sigaction(signal, nullptr, &action) == 0 &&
                    action.sa_handler != SIG_IGN;
           });
  }

 private:
  static constexpr std::array kSignals{SIGHUP, SIGINT, SIGPIPE, SIGTERM};

  sigset_t before_{};
};

}  // namespace omig::deploy
