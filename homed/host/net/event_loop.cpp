// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/event_loop.h"

#include <poll.h>
#include <sys/eventfd.h>

#include <array>
#include <utility>

namespace omig::host {

EventLoop::EventLoop(std::unique_ptr<SocketIo> io)
    : io_(std::move(io)), wakeup_(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)) {}

void EventLoop::run() {
  run_posted();
  while (!stopped_) {
    if (latest_ && !latest_->is_waiting_for_replies())
      serve_latest();
    else
      io_->dispatch(true);
  }
}

// A listener wakes a thread that waits in poll(2) on the guest's own CPU (SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP), which is
// several times faster than a wake-up through epoll or io_uring. So the one that is likely to be next is polled
// directly.
void EventLoop::serve_latest() {
  constexpr int kMostPerSubmission = 32;
  for (int count = 0; count < kMostPerSubmission; ++count) {
    std::array<pollfd, 2> waits{{{latest_->fd(), POLLIN, 0}, {io_->fd(), POLLIN, 0}}};
    if (poll(waits.data(), waits.size(), io_->has_queued() ? 0 : -1) <= 0 || waits[0].revents == 0) break;
    if (!latest_->on_ready(waits[0].revents)) latest_.reset();
    if (!latest_ || latest_->is_waiting_for_replies()) return;
  }
  io_->dispatch(false);
}

void EventLoop::watch_source(const std::shared_ptr<Source>& source) {
  io_->watch(source->fd(), [this, source](long events) {
    if (!source->on_ready(std::max(events, 0L))) return;
    if (latest_) watch_source(latest_);
    latest_ = source;
  });
}

void EventLoop::run_posted() {
  eventfd_t count = 0;
  eventfd_read(wakeup_.get(), &count);
  std::vector<std::function<void()>> batch;
  {
    const std::lock_guard lock(mutex_);
    batch.swap(posted_);
  }
  for (const auto& work : batch) work();
  io_->watch(wakeup_.get(), [this](long) { run_posted(); });
}

void EventLoop::post(std::function<void()> work) {
  const std::lock_guard lock(mutex_);
  posted_.push_back(std::move(work));
  if (posted_.size() == 1) eventfd_write(wakeup_.get(), 1);
}

void EventLoop::stop() {
  post([this] { stopped_ = true; });
}

void EventLoop::watch(int fd, std::function<void()> readable) {
  post([this, fd, readable = std::move(readable)] { io_->watch(fd, [readable](long) { readable(); }); });
}

void EventLoop::serve(std::shared_ptr<Source> source) {
  post([this, source = std::move(source)] { watch_source(source); });
}

}  // namespace omig::host
