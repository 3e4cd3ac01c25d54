// SPDX-License-Identifier: Apache-2.0
#include "homed/api/announce_socket.h"

#include <sys/socket.h>

#include <algorithm>
#include <cstring>
#include <utility>
#include <vector>

#include "homed/process/bars.h"
#include "lib/os/cpu_clock.h"
#include "lib/wire/announcement.h"

namespace omig::api {

constexpr int kAnnouncementBatch = 64;
constexpr i64 kLongestOnItsWayMs = 1'000;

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
    const ssize_t got = recvmsg(socket_.native_handle(), &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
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
  spawn(d_, "announcements", receive());
}

void AnnounceSocket::mute() {
  const pid_t newest = newest_pid();
  // Processes that have been forked already may execute their programs only now.
  constexpr pid_t kEarlierPids = 64;
  if (newest == 0 || !file_->set_mode_bits(wire::kAnnouncementsMuted, true)) return;
  silent_.emplace(d_.processes, std::max(newest - kEarlierPids, 1));
  muted_ms_ = now_ms();
}

// A program that has seen the socket muted has its engine already, so one more search finds all of them.
void AnnounceSocket::unmute() {
  file_->set_mode_bits(wire::kAnnouncementsMuted, false);
  flush();
  silent_.reset();
}

bool AnnounceSocket::poll_silent_starts() {
  if (!silent_) return false;
  d_.scan_timer.note_activity();
  d_.processes.expect_new(now_ms());
  return silent_->poll(now_ms());
}

awaitable<void> AnnounceSocket::receive() {
  for (;;) {
    const auto [code] = co_await socket_.async_wait(asio::socket_base::wait_read, kCompletion);
    if (code) co_return;
    if (read_batch()) flush();
    if (!pending_.empty() && !std::exchange(is_flush_planned_, true)) spawn(d_, "new programs", flush_when_due());
  }
}

// Programs that only sleep are left to the next scan. The pids of other people's processes look like churn too, so the
// socket is muted only for a while each time.
awaitable<void> AnnounceSocket::flush_when_due() {
  constexpr milliseconds kLook{30};
  constexpr i64 kLongestMuteMs = 3'000;
  constexpr int kLeastStartsPerLook = 2;
  const auto computes = [this](const Announcer& each) {
    return d_.processes.churn.stands_out(process_cpu_ns(each.pid).value_or(0), now_ms());
  };
  asio::steady_timer timer(d_.io);
  while (!pending_.empty() || silent_) {
    read_lately_ = 0;
    co_await net::pause(timer, kLook);
    drop_ended();
    if (poll_silent_starts() || std::ranges::any_of(pending_, computes)) flush();
    const bool may_mute = d_.processes.churn.is_on(now_ms()) && d_.placed_by_hand.empty();
    if (silent_ && (!may_mute || now_ms() - muted_ms_ > kLongestMuteMs))
      unmute();
    else if (!silent_ && may_mute && read_lately_ >= kLeastStartsPerLook)
      mute();
  }
  is_flush_planned_ = false;
}

void AnnounceSocket::drop_ended() {
  const size_t ended = std::erase_if(pending_, [](const Announcer& each) { return !process_cpu_ns(each.pid); });
  for (size_t i = 0; i < ended; ++i) d_.processes.churn.note_end(0, now_ms());
  std::erase_if(found_ms_, [](const auto& each) { return now_ms() - each.second > kLongestOnItsWayMs; });
}

void AnnounceSocket::count_load() {
  if (poll_silent_starts() || (silent_ && !silent_->known_with_new_program().empty())) flush();
  const auto runs = [](pid_t pid) { return process_cpu_ns(pid) && is_runnable(pid); };
  d_.processes.unexamined_load = static_cast<double>(std::ranges::count_if(pending_, runs, &Announcer::pid));
  if (silent_) d_.processes.unexamined_load += silent_->load();
}

void AnnounceSocket::flush() {
  d_.processes.unexamined_load = 0;
  if (file_) read_batch();
  if (pending_.empty() && !silent_) return;
  drop_ended();
  for (const auto& [pid, uid] : std::exchange(pending_, {})) handle(pid, uid);
  if (silent_) {
    silent_->poll(now_ms());
    for (const pid_t pid : silent_->take_candidates()) handle_unannounced(pid);
  }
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
  if (found_ms_.erase(pid) != 0)
    if (const std::optional<ProcStat> stat = read_stat(pid); stat && !d_.processes.has_new_program(pid, *stat)) return;
  const i64 began_ms = now_ms();
  // The program that a wrapper is loading by now will announce itself, and must not count twice.
  if (d_.processes.announced(pid, began_ms) || d_.placed_by_hand.contains(pid)) starts_.begin_run(pid);
  placement_.follow_lock(pid);
  rate_limit_.took(user, began_ms, now_ms());
}

void AnnounceSocket::handle_unannounced(pid_t pid) {
  if (!d_.processes.find_unannounced(pid, now_ms())) return;
  found_ms_[pid] = now_ms();
  starts_.begin_run(pid);
  placement_.follow_lock(pid);
}

}  // namespace omig::api
