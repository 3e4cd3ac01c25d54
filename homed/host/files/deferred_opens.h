// SPDX-License-Identifier: Apache-2.0
// Descriptors that the host has given to a guest with one thread, and that do not exist at home yet. Most are closed
// again before home hears of them. The others are opened there before the deputy does anything else, and after 10 ms at
// the latest. So are the calls on descriptors whose results the guest need not wait for. Any thread may use this class.
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <memory>
#include <mutex>

#include "homed/host/net/deputy.h"
#include "homed/host/net/start_worker.h"
#include "lib/os/fd.h"

namespace omig::host {

class DeferredOpens {
 public:
  // Whoever has this may use the deputy's link without disturbing the worker.
  using LinkLock = std::unique_lock<std::mutex>;

  struct File {
    std::shared_ptr<Deputy> home;
    std::string path;  // It is canonical.
    u32 flags = 0;     // They do not include O_CLOEXEC, which belongs to each descriptor.
    u64 device = 0, inode = 0;
    std::shared_ptr<const Fd> content;  // A directory and an empty file have none.
  };

  explicit DeferredOpens(StartWorker start) : start_(std::move(start)) {}

  // These return false, or nothing, if the descriptor is not deferred or cannot be.
  bool open(HomeFd fd, File file, bool closes_on_exec);
  bool duplicate(HomeFd from, HomeFd to, bool closes_on_exec);
  bool close(HomeFd fd);
  std::optional<bool> closes_on_exec(HomeFd fd) const;
  bool set_closes_on_exec(HomeFd fd, bool closes);

  // These return false if too much is waiting. The call must not name a deferred descriptor, but the mmap may.
  bool post(std::shared_ptr<Deputy> home, const PlainCall& call);
  bool post_mmap(std::shared_ptr<Deputy> home, const PlainCall& call);

  // Returns true if home has all descriptors and calls.
  bool is_settled() const { return unsettled_ == 0; }
  // Waits until that is so.
  LinkLock settle();
  // Waits only for what the worker is sending.
  LinkLock lock_link() { return LinkLock(link_mutex_); }

 private:
  using Clock = std::chrono::steady_clock;
  struct Pending {
    File file;
    Clock::time_point opened_at;
    std::vector<PlainCall> mmaps;
  };
  struct Descriptor {
    std::shared_ptr<Pending> pending;  // Duplicates share it.
    bool closes_on_exec = false;
  };

  bool wake_worker();
  void send_posted();
  void send_opened_before(Clock::time_point moment);
  void send_when_due();

  const StartWorker start_;
  std::atomic<size_t> unsettled_ = 0;  // It includes those that are being sent.
  std::mutex link_mutex_;              // It is taken before mutex_.

  mutable std::mutex mutex_;  // Protects the following fields.
  std::map<i32, Descriptor> descriptors_;
  std::shared_ptr<Deputy> poster_;
  std::vector<PlainCall> posted_;
  std::vector<std::shared_ptr<Pending>> closed_;  // Home must still map them.
  bool has_worker_ = false;
  bool was_used_ = false;  // There was an open since the worker last looked.
};

}  // namespace omig::host
