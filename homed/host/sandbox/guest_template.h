// SPDX-License-Identifier: Apache-2.0
// A process outside of all sandboxes that holds private memory at a program's addresses, and runs none of its code.
// Guests that are forked from it share those pages until they write to them.
#pragma once

#include <sys/types.h>

#include <functional>
#include <mutex>
#include <vector>

#include "homed/host/sandbox/cell_fds.h"
#include "lib/os/fd.h"

namespace omig::host {

class GuestTemplate {
 public:
  GuestTemplate(pid_t pid, Fd socket) : pid_(pid), socket_(std::move(socket)) {}
  GuestTemplate(const GuestTemplate&) = delete;
  GuestTemplate& operator=(const GuestTemplate&) = delete;
  ~GuestTemplate();

  pid_t pid() const { return pid_; }
  bool is_alive() const;
  const std::vector<CellArea>& areas() const { return areas_; }
  // Returns false if something of its own lies there. No other thread may know the template yet.
  bool map(const CellArea& area);
  // Forks a guest into the sandbox of this init. `send_start` gets the socket that takes the CellStart.
  bool fork_guest(pid_t init, const std::function<bool(int socket)>& send_start);

 private:
  bool has_obeyed();

  const pid_t pid_;
  const Fd socket_;
  std::vector<CellArea> areas_;
  std::mutex mutex_;  // Its answers carry no name, so one guest is forked at a time.
};

}  // namespace omig::host
