// SPDX-License-Identifier: Apache-2.0
// The seccomp listener of a sandbox. An answer to a thread that was killed meanwhile is dropped by the kernel.
#pragma once

#include <linux/seccomp.h>
#include <poll.h>
#include <sys/ioctl.h>

#include <cerrno>
#include <optional>

#include "lib/abi/seccomp.h"
#include "lib/base/types.h"
#include "lib/os/fd.h"

namespace omig::host {

class Listener {
 public:
  explicit Listener(Fd fd) : fd_(std::move(fd)) {
    // The guest and the host take turns, so both stay on one CPU where the kernel can (Linux 6.6).
    ioctl(fd_.get(), abi::kNotifSetFlags, abi::kNotifSyncWakeUp);
  }

  int fd() const { return fd_.get(); }

  // Takes poll(2)'s events, and returns true if the last guest is gone. POLLERR alone only says that the poll was
  // interrupted while it waited for the listener's lock, which any completion of an io_uring can do.
  static bool has_ended(long events) { return (events & POLLIN) == 0 && events != POLLERR; }

  // Does not block once poll(2) has reported POLLIN. Returns nothing if a signal has withdrawn the notification.
  std::optional<seccomp_notif> receive() const {
    seccomp_notif notification{};
    if (ioctl(fd(), SECCOMP_IOCTL_NOTIF_RECV, &notification) != 0) return std::nullopt;
    return notification;
  }

  void answer(u64 id, i64 value) const {
    constexpr i64 kLowestError = -4095;
    const bool is_error = value < 0 && value >= kLowestError;
    send({.id = id, .val = is_error ? 0 : value, .error = is_error ? static_cast<i32>(value) : 0});
  }

  // Lets the guest's own kernel execute the call.
  void let_run(u64 id) const { send({.id = id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE}); }

  // Puts one of our descriptors at this number in the guest.
  bool install(u64 id, int ours, HomeFd number) const {
    seccomp_notif_addfd add{.id = id,
                            .flags = SECCOMP_ADDFD_FLAG_SETFD,
                            .srcfd = static_cast<u32>(ours),
                            .newfd = static_cast<u32>(number.value)};
    return ioctl(fd(), SECCOMP_IOCTL_NOTIF_ADDFD, &add) >= 0;
  }

 private:
  // The thread would wait for ever for an answer that a signal has interrupted.
  void send(seccomp_notif_resp response) const {
    while (ioctl(fd(), SECCOMP_IOCTL_NOTIF_SEND, &response) != 0 && errno == EINTR) continue;
  }

  Fd fd_;
};

}  // namespace omig::host
