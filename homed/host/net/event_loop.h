// SPDX-License-Identifier: Apache-2.0
// The one thread of a host that waits for notifications, replies and signals of all its guests. What it runs must not
// block; such work goes to a WorkerPool. So a guest that sleeps costs no thread and no wake-up.
#pragma once

#include <mutex>
#include <thread>
#include <vector>

#include "homed/host/net/socket_io.h"
#include "lib/os/fd.h"
#include "lib/os/worker_pool.h"

namespace omig::host {

class EventLoop {
 public:
  // A seccomp listener.
  class Source {
   public:
    virtual ~Source() = default;
    virtual int fd() const = 0;
    // Gets poll(2)'s events. Returns false if there will be no more.
    virtual bool on_ready(long events) = 0;
    // Returns true if it cannot become ready before an exchange has finished.
    virtual bool is_waiting_for_replies() const = 0;
  };

  // The calling thread is the one that runs the loop.
  explicit EventLoop(std::unique_ptr<SocketIo> io);
  void run();

  // Any thread may call these.
  void stop();
  void post(std::function<void()> work);
  void watch(int fd, std::function<void()> readable);
  void serve(std::shared_ptr<Source> source);
  bool is_current_thread() const { return std::this_thread::get_id() == thread_; }

  // Only the loop's thread may use it.
  SocketIo& io() { return *io_; }

 private:
  void run_posted();
  void watch_source(const std::shared_ptr<Source>& source);
  void serve_latest();

  const std::thread::id thread_ = std::this_thread::get_id();
  std::unique_ptr<SocketIo> io_;
  std::shared_ptr<Source> latest_;  // This source was ready last. It is not watched through io_.
  bool stopped_ = false;
  Fd wakeup_;

  std::mutex mutex_;  // Protects posted_.
  std::vector<std::function<void()>> posted_;
};

// Runs work for an owner, which stays alive until that work is done.
class Executor {
 public:
  Executor(EventLoop& loop, WorkerPool& workers) : loop_(loop), workers_(workers) {}
  void set_owner(std::weak_ptr<void> owner) { owner_ = std::move(owner); }
  std::shared_ptr<void> owner() const { return owner_.lock(); }
  EventLoop& loop() const { return loop_; }

  void on_worker(std::function<void()> work) const { workers_.submit(owned(std::move(work))); }
  bool try_on_worker(std::function<void()> work) const { return workers_.try_submit(owned(std::move(work))); }
  void on_worker_when_readable(int fd, std::function<void()> work) const {
    loop_.watch(fd, [&workers = workers_, job = owned(std::move(work))] { workers.submit(job); });
  }

 private:
  std::function<void()> owned(std::function<void()> work) const {
    return [owner = owner(), work = std::move(work)] { work(); };
  }

  EventLoop& loop_;
  WorkerPool& workers_;
  std::weak_ptr<void> owner_;
};

}  // namespace omig::host
