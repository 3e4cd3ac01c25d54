// SPDX-License-Identifier: Apache-2.0
#include "homed/api/announce_socket.h"

#include <sys/socket.h>

#include <algorithm>
#include <cstring>
#include <utility>
#include <vector>

#include "homed/process/bars.h"

namespace omig::api {

namespace {

using Announcer = std::pair<pid_t, uid_t>;

// Reads one batch, so that a flood cannot starve the rest of homed. Each sender is listed once.
std::vector<Announcer> read_announcements(int socket) {
  constexpr int kBatch = 64;
  std::vector<Announcer> announcers;
  for (int i = 0; i < kBatch; ++i) {
    wire::Announcement text{.magic = 0};
    iovec io{&text, sizeof(text)};
    alignas(cmsghdr) char control[CMSG_SPACE(sizeof(ucred))];
    msghdr message{};
    message.msg_iov = &io;
    message.msg_iovlen = 1;
    message.msg_control = control;
    message.msg_controllen = sizeof(control);
    const ssize_t got = recvmsg(socket, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    if (got < 0) break;
    const cmsghdr* header = CMSG_FIRSTHDR(&message);
    if (got != sizeof(text) || text.magic != wire::kMagic || header == nullptr || header->cmsg_type != SCM_CREDENTIALS)
      continue;
    // Only the kernel's credentials are trusted, not what the datagram says about its sender.
    ucred sender{};
    std::memcpy(&sender, CMSG_DATA(header), sizeof(sender));
    const Announcer announcer{sender.pid, sender.uid};
    if (std::ranges::find(announcers, announcer) == announcers.end()) announcers.push_back(announcer);
  }
  return announcers;
}

}  // namespace

void AnnounceSocket::start() {
  file_.emplace(d_.config.state_dir, "announce.sock", [this](const std::string& address) {
    socket_.open();
    const int on = 1;
    setsockopt(socket_.native_handle(), SOL_SOCKET, SO_PASSCRED, &on, sizeof(on));
    socket_.bind(address);
  });
  spawn(d_, "announcements", receive());
}

awaitable<void> AnnounceSocket::receive() {
  for (;;) {
    const auto [code] = co_await socket_.async_wait(asio::socket_base::wait_read, kCompletion);
    if (code) co_return;
    const std::vector<Announcer> announcers = read_announcements(socket_.native_handle());
    for (const auto& [pid, uid] : announcers) handle(pid, uid);
    if (announcers.empty()) continue;
    placement_.wake_waiters();
    d_.scan_timer.note_activity();
  }
}

// A process with thousands of threads could keep homed busy by announcing itself in a loop. So only its first few
// announcements, which cover a chain of wrappers, are exempt from the rate limit.
void AnnounceSocket::handle(pid_t pid, uid_t uid) {
  constexpr u64 kExemptAnnouncements = 4;
  const uid_t user = answerable_user(pid, uid);
  const bool repeats = d_.processes.announcements(pid) >= kExemptAnnouncements;
  if (repeats && !may_administer(uid) && rate_limit_.owes_ms(user, now_ms()) > 0) return;
  const i64 began_ms = now_ms();
  d_.processes.announced(pid, began_ms);
  starts_.announced(pid);
  placement_.follow_lock(pid);
  rate_limit_.took(user, began_ms, now_ms());
}

}  // namespace omig::api
