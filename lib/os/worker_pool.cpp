// SPDX-License-Identifier: Apache-2.0
#include "lib/os/worker_pool.h"

#include <sys/prctl.h>

#include <chrono>
#include <memory>
#include <system_error>
#include <utility>

namespace omig {
namespace {

constexpr size_t kMostIdle = 8;
constexpr std::chrono::milliseconds kRetryAfter{20};

}  // namespace

WorkerPool::WorkerPool() : supervisor_([this] { start_waiting_jobs(); }) {}

WorkerPool::~WorkerPool() {
  std::unique_lock lock(mutex_);
  stopping_ = true;
  for (Idle* idle : std::exchange(idle_, {})) sem_post(&idle->woken);
  changed_.notify_all();
  changed_.wait(lock, [this] { return threads_ == 0 && waiting_.empty(); });
  lock.unlock();
  supervisor_.join();
}

void WorkerPool::submit(Job job) {
  const std::lock_guard lock(mutex_);
  if (start(job)) return;
  waiting_.push_back(std::move(job));
  changed_.notify_all();
}

bool WorkerPool::try_submit(Job job) {
  const std::lock_guard lock(mutex_);
  return start(job);
}

// The mutex is held. The thread that went idle last is chosen, because its stack and caches are warm.
bool WorkerPool::start(Job& job) {
  if (!idle_.empty()) {
    idle_.back()->job = std::move(job);
    sem_post(&idle_.back()->woken);
    idle_.pop_back();
    return true;
  }
  const auto first = std::make_shared<Job>(std::move(job));
  try {
    std::thread([this, first] { work(std::exchange(*first, nullptr)); }).detach();
  } catch (const std::system_error&) {
    job = std::move(*first);
    return false;
  }
  ++threads_;
  return true;
}

void WorkerPool::work(Job job) {
  prctl(PR_SET_NAME, "worker");  // Otherwise it would keep the name of the thread that started it.
  while (job) {
    job();
    job = nullptr;  // What it has captured is released before the thread waits.
    job = next_job();
  }
}

// Returns no job if the thread is to end.
WorkerPool::Job WorkerPool::next_job() {
  std::unique_lock lock(mutex_);
  Idle self;
  if (!waiting_.empty()) {
    self.job = std::move(waiting_.front());
    waiting_.pop_front();
  } else if (idle_.size() < kMostIdle && !stopping_) {
    sem_init(&self.woken, 0, 0);
    idle_.push_back(&self);
    lock.unlock();
    while (sem_wait(&self.woken) != 0) continue;
    sem_destroy(&self.woken);
    if (!self.job) lock.lock();
  }
  if (!self.job && --threads_ == 0) changed_.notify_all();
  return std::move(self.job);
}

// Nobody reports that a limit of processes has room again, so waiting jobs are tried at intervals.
void WorkerPool::start_waiting_jobs() {
  std::unique_lock lock(mutex_);
  while (!stopping_ || !waiting_.empty()) {
    if (waiting_.empty()) {
      changed_.wait(lock);
      continue;
    }
    changed_.wait_for(lock, kRetryAfter);
    while (!waiting_.empty() && start(waiting_.front())) waiting_.pop_front();
  }
}

}  // namespace omig
