// SPDX-License-Identifier: Apache-2.0
#include "homed/host/sandbox/guest_template.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/wait.h>

#include <array>
#include <csignal>

#include "lib/os/datagram.h"
#include "lib/os/file.h"
#include "lib/os/proc.h"

namespace omig::host {

// It is our child, so its pid stays its own until we have waited for it.
GuestTemplate::~GuestTemplate() {
  kill(pid_, SIGKILL);
  while (waitpid(pid_, nullptr, __WALL) < 0 && errno == EINTR) continue;
}

bool GuestTemplate::is_alive() const {
  pollfd hangup{socket_.get(), 0, 0};
  return poll(&hangup, 1, 0) == 0;
}

bool GuestTemplate::has_obeyed() {
  int answer = -1;
  return receive_datagram(socket_.get(), &answer, sizeof answer) == sizeof answer && answer == 0;
}

bool GuestTemplate::map(const CellArea& area) {
  if (!send_datagram(socket_.get(), &area, sizeof area) || !has_obeyed()) return false;
  areas_.push_back(area);
  return true;
}

bool GuestTemplate::fork_guest(pid_t init, const std::function<bool(int socket)>& send_start) {
  const Fd pids(open(proc_file(init, "ns/pid").c_str(), O_RDONLY | O_CLOEXEC));
  const Fd clocks(open(proc_file(init, "ns/time_for_children").c_str(), O_RDONLY | O_CLOEXEC));
  const std::array spaces{pids.get(), clocks.get()};
  const CellArea none;
  const std::lock_guard lock(mutex_);
  // A node that is short of memory should kill the template before any guest, and no guest must inherit that.
  const std::string oom_score = proc_file(pid_, "oom_score_adj");
  const bool is_forked = write_file_in_place(oom_score, read_file(proc_file(init, "oom_score_adj"))) &&
                         send_datagram(socket_.get(), &none, sizeof none, spaces) && send_start(socket_.get()) &&
                         has_obeyed();
  write_file_in_place(oom_score, "1000");
  if (!is_forked) shutdown(socket_.get(), SHUT_RDWR);  // It may have got half an order, and must not take another.
  return is_forked;
}

}  // namespace omig::host
