// SPDX-License-Identifier: Apache-2.0
#include "homed/api/announce_socket.h"

#include <sys/socket.h>

#include <algorithm>
#include <cstring>
#include <utility>
#include <vector>

#include "homed/process/bars.h"
#include "lib/os/cpu_clock.h"

namespace omig::api {

constexpr int kAnnouncementBatch = 64;

// Reads one batch, so that a flood cannot starve the rest of homed. Returns true if an announcement cannot wait.
bool AnnounceSocket::read_batch() {
  bool is_urgent = false;
  for (int i = 0; i < kAnnouncementBatch; ++i) {
    wire::Announcement text{.magic = 0};
    iovec io{&text, sizeof(text)};
    alignas(cmsghdr) char control[CMSG_SPACE(sizeof(ucred))];
    msghdr message{};
    message.msg_iov = &io;
    message.msg_iovlen = 1;
    message.msg_control = control;
    message.msg_controllen = sizeof(control);
    const ssize_t got =
        recvmsg(polled_ ? polled_.get() : socket_.native_handle(), &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    if (got < 0) break;
    read_lately_ = std::min(read_lately_ + 1, kAnnouncementBatch);
    const cmsghdr* header = CMSG_FIRSTHDR(&message);
    if (got != sizeof(text) || text.magic != wire::kMagic || header == nullptr || header->cmsg_type != SCM_CREDENTIALS)
      continue;
    // Only the kernel's credentials are trusted, not what the datagram says about its sender.
    ucred sender{};
    std::memcpy(&sender, CMSG_DATA(header), sizeof(sender));
    const Announcer announcer{sender.pid, sender.uid};
    if (std::ranges::count(pending_, announcer) == 0) pending_.push_back(announcer);
    is_urgent = is_urgent || d_.processes.all().contains(sender.pid) || d_.placed_by_hand.contains(sender.pid);
  }
  if (pending_.empty()) return false;
  d_.scan_timer.note_activity();
  d_.processes.expect_new(now_ms());
  return is_urgent || std::ssize(pending_) >= kAnnouncementBatch;
}

void AnnounceSocket::start() {
  file_.emplace(d_.config.state_dir, "announce.sock", [this](const std::string& address) {
    socket_.open();
    const int on = 1;
    setsockopt(socket_.native_handle(), SOL_SOCKET, SO_PASSCRED, &on, sizeof(on));
    socket_.bind(address);
  });
  // The kernel queues only 10 datagrams, unless that has been raised, as systemd does.
  has_long_queue_ = leading_integer<int>(read_file("/proc/sys/net/unix/max_dgram_qlen")) >= 4 * kAnnouncementBatch;
  spawn(d_, "announcements", receive());
}

// Asio wakes for each datagram for as long as it has the socket, even if nothing waits for it.
void AnnounceSocket::set_polling(bool polls) {
  if (polls && !polled_) {
    polled_ = Fd(socket_.release());
  } else if (!polls && polled_) {
    socket_.assign({}, polled_.release());
    spawn(d_, "announcements", receive());
  }
}

awaitable<void> AnnounceSocket::receive() {
  for (;;) {
    const auto [code] = co_await socket_.async_wait(asio::socket_base::wait_read, kCompletion);
    if (code) co_return;
    if (read_batch()) flush();
    if (!pending_.empty() && !std::exchange(is_flush_planned_, true)) spawn(d_, "new programs", flush_when_due());
  }
}

// Programs that only sleep are left to the next scan.
awaitable<void> AnnounceSocket::flush_when_due() {
  constexpr milliseconds kLook{30};
  const auto computes = [this](const Announcer& each) {
    return d_.processes.churn.stands_out(process_cpu_ns(each.pid).value_or(0), now_ms());
  };
  asio::steady_timer timer(d_.io);
  while (!pending_.empty() || polled_) {
    read_lately_ = 0;
    co_await net::pause(timer, kLook);
    if (polled_ && read_batch()) flush();
    set_polling(has_long_queue_ && read_lately_ >= (polled_ ? 1 : 3) && read_lately_ < kAnnouncementBatch / 2 &&
                d_.placed_by_hand.empty());
    drop_ended();
    if (std::ranges::any_of(pending_, computes)) flush();
  }
  is_flush_planned_ = false;
}

void AnnounceSocket::drop_ended() {
  const size_t ended = std::erase_if(pending_, [](const Announcer& each) { return !process_cpu_ns(each.pid); });
  for (size_t i = 0; i < ended; ++i) d_.processes.churn.note_end(0, now_ms());
}

void AnnounceSocket::count_load() {
  if (polled_ && read_batch()) flush();
  const auto runs = [](pid_t pid) { return process_cpu_ns(pid) && is_runnable(pid); };
  d_.processes.unexamined_load = static_cast<double>(std::ranges::count_if(pending_, runs, &Announcer::pid));
}

void AnnounceSocket::flush() {
  d_.processes.unexamined_load = 0;
  if (file_) read_batch();
  if (pending_.empty()) return;
  drop_ended();
  for (const auto& [pid, uid] : std::exchange(pending_, {})) handle(pid, uid);
  placement_.wake_waiters();
}

// A process with thousands of threads could keep homed busy by announcing itself in a loop. So only its first few
// announcements, which cover a chain of wrappers, are exempt from the rate limit.
void AnnounceSocket::handle(pid_t pid, uid_t uid) {
  constexpr u64 kExemptAnnouncements = 4;
  const uid_t user = may_administer(uid) ? uid : answerable_user(pid, uid);
  const bool repeats = d_.processes.announcements(pid) >= kExemptAnnouncements;
  if (repeats && !may_administer(uid) && rate_limit_.owes_ms(user, now_ms()) > 0) return;
  if (starts_.ends_early_loader(pid)) return;
  const i64 began_ms = now_ms();
  // The program that a wrapper is loading by now will announce itself, and must not count twice.
  if (d_.processes.announced(pid, began_ms) || d_.placed_by_hand.contains(pid)) starts_.begin_run(pid);
  placement_.follow_lock(pid);
  rate_limit_.took(user, began_ms, now_ms());
}

}  // namespace omig::api
