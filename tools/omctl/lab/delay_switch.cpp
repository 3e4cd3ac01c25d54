// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/lab/delay_switch.h"

#include <arpa/inet.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <net/if.h>
#include <sched.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <thread>

namespace omig::lab {

namespace {

using std::chrono::microseconds;
using std::chrono::nanoseconds;

// This is sizeof(virtio_net_hdr), whose header file does not compile as C++.
constexpr size_t kOffloadHeaderBytes = 10;
constexpr size_t kMaxFrameBytes = kOffloadHeaderBytes + ETH_HLEN + (64 << 10);
// The queue holds all frames in flight. Beyond this size they are dropped, as by a congested switch.
constexpr int kQueueBytes = 256 << 20;
constexpr size_t kMaxLearnedAddresses = 4096;
constexpr nanoseconds kMaxSpin = microseconds(100);
constexpr nanoseconds kLatencyStep = microseconds(1);

bool set_option(const Fd& socket, int level, int name, int value) {
  return setsockopt(socket.get(), level, name, &value, sizeof value) == 0;
}

// Root of a user namespace may not exceed the machine's limit, and gets as much as that allows.
bool enlarge_buffer(const Fd& socket, int forced_option, int limited_option) {
  return set_option(socket, SOL_SOCKET, forced_option, kQueueBytes) ||
         set_option(socket, SOL_SOCKET, limited_option, kQueueBytes);
}

// Returns how long ago the kernel received the message.
nanoseconds age_of(const msghdr& message) {
  const cmsghdr* control = CMSG_FIRSTHDR(&message);
  if (control == nullptr || control->cmsg_type != SCM_TIMESTAMPNS) return {};
  timespec stamp{};
  std::memcpy(&stamp, CMSG_DATA(control), sizeof stamp);
  return std::chrono::system_clock::now().time_since_epoch() - std::chrono::seconds(stamp.tv_sec) -
         nanoseconds(stamp.tv_nsec);
}

// Time that the switch spends waiting for a CPU would add to the delay.
void raise_priority() {
  prctl(PR_SET_TIMERSLACK, 1);
  const sched_param lowest_real_time{.sched_priority = 1};
  if (sched_setscheduler(0, SCHED_FIFO, &lowest_real_time) != 0) setpriority(PRIO_PROCESS, 0, PRIO_MIN);
}

}  // namespace

Expected<DelaySwitch> DelaySwitch::create(nanoseconds one_way, const std::vector<std::string>& port_names) {
  Fd packets(socket(AF_PACKET, SOCK_RAW | SOCK_CLOEXEC, htons(ETH_P_ALL)));
  const bool ready = packets && set_option(packets, SOL_PACKET, PACKET_VNET_HDR, 1) &&
                     set_option(packets, SOL_PACKET, PACKET_IGNORE_OUTGOING, 1) &&
                     set_option(packets, SOL_SOCKET, SO_TIMESTAMPNS, 1) &&
                     enlarge_buffer(packets, SO_RCVBUFFORCE, SO_RCVBUF) &&
                     enlarge_buffer(packets, SO_SNDBUFFORCE, SO_SNDBUF);
  if (!ready) return failure(std::string("--delay needs a packet socket: ") + std::strerror(errno));
  return DelaySwitch(std::move(packets), one_way, port_names);
}

DelaySwitch::DelaySwitch(Fd socket, nanoseconds one_way, const std::vector<std::string>& port_names)
    : socket_(std::move(socket)), one_way_(one_way), buffer_(kMaxFrameBytes) {
  for (const std::string& name : port_names) ports_.push_back({name});
}

void DelaySwitch::run() {
  raise_priority();
  for (;;) {
    const std::optional<Frame> frame = receive();
    if (!frame) continue;
    wait_until(frame->due);
    forward(*frame);
  }
}

std::optional<DelaySwitch::Frame> DelaySwitch::receive() {
  sockaddr_ll from{};
  iovec data{buffer_.data(), buffer_.size()};
  alignas(cmsghdr) std::array<char, CMSG_SPACE(sizeof(timespec))> control{};
  msghdr message{.msg_name = &from,
                 .msg_namelen = sizeof from,
                 .msg_iov = &data,
                 .msg_iovlen = 1,
                 .msg_control = control.data(),
                 .msg_controllen = control.size()};
  const ssize_t size = recvmsg(socket_.get(), &message, 0);
  if (size < static_cast<ssize_t>(kOffloadHeaderBytes + ETH_HLEN) || (message.msg_flags & MSG_TRUNC) != 0)
    return std::nullopt;
  // The stamp is wall-clock time, so the age is clamped in case somebody sets the clock.
  const nanoseconds age = std::clamp(age_of(message), nanoseconds(0), one_way_);
  return Frame{.bytes = {buffer_.data(), static_cast<size_t>(size)},
               .from_index = from.sll_ifindex,
               .protocol = from.sll_protocol,
               .due = Clock::now() + one_way_ - age};
}

// A sleep ends tens of microseconds late, which is much of a LAN's delay. So the switch wakes early by the median of
// that latency and spins for what is left. No frame leaves before it is due.
void DelaySwitch::wait_until(Clock::time_point due) {
  if (Clock::now() < due - timer_latency_) {
    std::this_thread::sleep_until(due - timer_latency_);
    const nanoseconds step = Clock::now() > due ? kLatencyStep : -kLatencyStep;
    timer_latency_ = std::clamp(timer_latency_ + step, nanoseconds(0), std::min(kMaxSpin, one_way_ / 2));
  }
  while (Clock::now() < due) __builtin_ia32_pause();
}

void DelaySwitch::forward(const Frame& frame) {
  MacAddress destination{};
  MacAddress source{};
  const auto addresses = frame.bytes.subspan(kOffloadHeaderBytes);
  std::ranges::copy(addresses.first(ETH_ALEN), destination.begin());
  std::ranges::copy(addresses.subspan(ETH_ALEN, ETH_ALEN), source.begin());
  if (learned_.size() >= kMaxLearnedAddresses) learned_.clear();
  learned_[source] = frame.from_index;
  if (const auto known = learned_.find(destination); known != learned_.end()) {
    send(frame, known->second);
    return;
  }
  // Broadcast and multicast addresses are never a source, so they are flooded like unknown ones.
  for (Port& port : ports_) {
    if (port.index == 0) port.index = static_cast<int>(if_nametoindex(port.name.c_str()));
    if (port.index != 0) send(frame, port.index);
  }
}

// A port that is down or whose queue is full loses the frame, as on a real switch.
void DelaySwitch::send(const Frame& frame, int to_index) const {
  if (to_index == frame.from_index) return;
  const sockaddr_ll to{.sll_family = AF_PACKET, .sll_protocol = frame.protocol, .sll_ifindex = to_index};
  sendto(socket_.get(), frame.bytes.data(), frame.bytes.size(), MSG_DONTWAIT, reinterpret_cast<const sockaddr*>(&to),
         sizeof to);
}

}  // namespace omig::lab
