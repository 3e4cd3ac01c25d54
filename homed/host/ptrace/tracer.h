// SPDX-License-Identifier: Apache-2.0
// The event loop of a thread that traces: ptrace binds a tracee to the thread that attached, so others hand it work.
// It never waits for a deputy, and it sleeps until there is a stop, posted work or a requested tick.
#pragma once

#include <pthread.h>
#include <sys/resource.h>
#include <sys/types.h>

#include <chrono>
#include <deque>
#include <functional>
#include <mutex>
#include <optional>

namespace omig::host {

class Tracer {
 public:
  using Clock = std::chrono::steady_clock;

  class Events {
   public:
    virtual ~Events() = default;
    virtual void on_stop(pid_t tid, int status) = 0;
    virtual void on_exit(pid_t tid, int status, const rusage& used) = 0;
    virtual void on_tick() = 0;
  };

  // The calling thread becomes the tracer. Throws std::system_error if the kernel has no timer for it.
  explicit Tracer(Events& events);
  Tracer(const Tracer&) = delete;
  Tracer& operator=(const Tracer&) = delete;
  ~Tracer();

  // Any thread may call these. run() waits until the work is done.
  void post(std::function<void()> work);
  void run(const std::function<void()>& work);
  void request_tick(Clock::duration within);

  // Waits for events, but not longer than `limit`, and handles them. Work may call it again, to wait for stops.
  void pump(std::optional<Clock::duration> limit = std::nullopt);
  // There are no tracees any more. Work that still comes runs on its caller's thread, one piece at a time.
  void close();

 private:
  void wait(std::optional<Clock::time_point> until);
  void arm(std::optional<Clock::time_point> at);
  void collect();
  void run_posted();
  bool take_tick();

  Events& events_;
  const pthread_t thread_ = pthread_self();
  timer_t timer_{};
  std::recursive_mutex closed_mutex_;  // Serialises work after close().

  std::mutex mutex_;  // Protects the following fields.
  std::deque<std::function<void()>> posted_;
  std::optional<Clock::time_point> tick_at_, armed_at_;
  bool waiting_ = false;
  bool closed_ = false;
};

}  // namespace omig::host
