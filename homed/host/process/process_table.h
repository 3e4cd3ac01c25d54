// SPDX-License-Identifier: Apache-2.0
// The guests and threads of one visit. Any thread may use this class.
#pragma once

#include <unordered_map>

#include "homed/host/process/guest.h"

namespace omig::host {

class ProcessTable {
 public:
  using Guests = std::vector<std::shared_ptr<Guest>>;

  std::shared_ptr<GuestThread> find_thread(HostTid tid) const;
  std::shared_ptr<Guest> find_guest(HomeTid pid) const;
  // Finds it also after its first thread has ended.
  std::shared_ptr<Guest> find_guest(HostTid pid) const;
  Guests guests() const;
  bool empty() const;
  // Returns true if there are only a few threads, and the event loop waits for the deputy of each.
  bool all_await_replies() const;

  // Adds the thread to its guest, and that guest to the table if it is new.
  void add(const std::shared_ptr<GuestThread>& thread);
  // Removes a thread that has ended before the others of its process.
  void remove(const std::shared_ptr<GuestThread>& thread);
  // Removes a process that has ended. It counts as parting until its deputy has closed the signal link.
  void remove(const std::shared_ptr<Guest>& guest);
  Guests parting();

 private:
  mutable std::mutex mutex_;  // Protects the following fields. A guest's own mutex may be taken while it is held.
  std::unordered_map<pid_t, std::shared_ptr<GuestThread>> threads_;
  std::map<HomeTid, std::shared_ptr<Guest>> guests_;
  Guests parting_;
};

}  // namespace omig::host
