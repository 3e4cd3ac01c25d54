// SPDX-License-Identifier: Apache-2.0
// Threads for work that blocks. The pool grows with the work, and each job wakes exactly one thread.
#pragma once

#include <semaphore.h>

#include <condition_variable>
#include <deque>
#include <functional>
#include <mutex>
#include <thread>
#include <vector>

namespace omig {

class WorkerPool {
 public:
  using Job = std::function<void()>;

  WorkerPool();
  WorkerPool(const WorkerPool&) = delete;
  WorkerPool& operator=(const WorkerPool&) = delete;
  // Waits until all jobs are done.
  ~WorkerPool();

  // At a limit of processes (ulimit -u, pids.max) the job waits until a thread is free or can be started.
  void submit(Job job);
  // Returns false at such a limit, and the job is dropped.
  bool try_submit(Job job);

 private:
  struct Idle {
    sem_t woken{};  // Unlike a condition variable, it lets the thread go on without the mutex.
    Job job;
  };
  bool start(Job& job);
  void work(Job job);
  Job next_job();
  void start_waiting_jobs();

  std::mutex mutex_;  // Protects the following fields.
  std::vector<Idle*> idle_;
  std::deque<Job> waiting_;
  size_t threads_ = 0;
  bool stopping_ = false;
  std::condition_variable changed_;
  std::thread supervisor_;
};

}  // namespace omig
