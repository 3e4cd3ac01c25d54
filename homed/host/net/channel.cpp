// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/channel.h"

#include <errno.h>
#include <fmt/format.h>
#include <poll.h>
#include <unistd.h>

#include <algorithm>

#include "lib/base/patience.h"
#include "lib/link/keepalive.h"
#include "lib/link/tcp_window.h"
#include "lib/wire/versions.h"
#include "lib/wire/pins.h"

namespace omig::host {

// No link: it does not know the token, or this is a link that there was before.
SealedLink Doorway::welcome(Fd fd, const wire::Hello& hello, std::span<const u8> record, std::vector<u8>* first) {
  if (hello.magic != wire::kMagic || !wire::kSpoken.has(hello.version)) return {};
  set_keepalive(fd.get());
  widen_send_buffer_if_far(fd.get());
  SealedLink link = SealedLink::answer(fd, token_, hello, record, first);
  const std::lock_guard lock(mutex_);
  Nonce nonce;
  std::copy_n(hello.nonce, nonce.size(), nonce.begin());
  // Only of these is there something to come back to; and homed gives orders twice a second.
  const bool lasts = hello.role == wire::Role::thread || hello.role == wire::Role::ear;
  u64 short_name;
  memcpy(&short_name, nonce.data(), sizeof short_name);
  const bool was_there = std::ranges::binary_search(ended_, short_name) ||
                         (link && !links_.emplace(nonce, lasts ? link.trace() : SealedLink::Trace()).second);
  if (was_there) link.reset();
  if (links_.size() > most_traces_) forget_traces();
  if (link && lasts && births_only_) link.persist();
  return link;
}

// Of a visit that forks for weeks: of those that are gone eight bytes are kept, so that nobody says their hellos again.
void Doorway::forget_traces() {
  std::erase_if(links_, [&](const auto& each) {
    if (!each.second.is_gone()) return false;
    u64 short_name;
    memcpy(&short_name, each.first.data(), sizeof short_name);
    ended_.push_back(short_name);
    return true;
  });
  std::ranges::sort(ended_);
  most_traces_ = std::max<size_t>(most_traces_, 2 * links_.size());
}

void Doorway::resume(SealedLink word, const std::vector<u8>& first) {
  wire::Resume resume;
  if (first.size() != sizeof resume) return;
  memcpy(&resume, first.data(), sizeof resume);
  Nonce name;
  std::copy_n(resume.link, name.size(), name.begin());
  SealedLink::Trace link;
  {
    const std::lock_guard lock(mutex_);
    // None by that name: an empty trace, which says so.
    if (const auto it = links_.find(name); it != links_.end()) link = it->second;
  }
  if (link.resume(std::move(word), resume)) fmt::print(stderr, "omig-host: a deputy has reconnected\n");
}

std::optional<Doorway::Commander> Doorway::admit(Fd fd, const wire::Hello& hello, std::span<const u8> record) {
  std::vector<u8> first;
  Arrival arrival{welcome(std::move(fd), hello, record, &first), hello};
  if (!arrival.link) return std::nullopt;
  if (hello.role == wire::Role::commander) return Commander{std::move(arrival.link), {first.begin(), first.end()}};
  if (hello.role == wire::Role::resume) {
    resume(std::move(arrival.link), first);
    return std::nullopt;
  }
  void* extra = hello.role == wire::Role::thread ? static_cast<void*>(&arrival.thread) : &arrival.process;
  const size_t expected = hello.role == wire::Role::thread ? sizeof arrival.thread : sizeof arrival.process;
  if (first.size() != expected) return std::nullopt;
  memcpy(extra, first.data(), expected);
  const std::lock_guard lock(mutex_);
  waiting_.push_back(std::move(arrival));
  changed_.notify_all();
  return std::nullopt;
}

std::vector<i32> Doorway::unclaimed_processes() {
  const std::lock_guard lock(mutex_);
  std::vector<i32> pids;
  for (const Arrival& each : waiting_)
    if (each.hello.role == wire::Role::thread && each.hello.tid == each.hello.pid) pids.push_back(each.hello.pid);
  return pids;
}

void Doorway::expect_births() {
  const std::lock_guard lock(mutex_);
  births_only_ = true;
}

std::optional<Arrival> Doorway::wait(wire::Role role, i32 pid, i32 tid, milliseconds timeout) {
  std::unique_lock lock(mutex_);
  const auto wanted = [&](const Arrival& a) {
    return a.hello.role == role && a.hello.pid == pid && (tid == 0 || a.hello.tid == tid);
  };
  auto it = waiting_.end();
  const auto has_come = [&] {
    // Of a child that ended before anybody fetched them: its number may be another's by now.
    // Asking takes a system call, so of the links of a program with many threads only the wanted one is asked.
    const bool is_crowded = waiting_.size() > 64;
    waiting_.remove_if([&](const Arrival& a) { return (!is_crowded || wanted(a)) && a.link.is_over(); });
    return (it = std::ranges::find_if(waiting_, wanted)) != waiting_.end();
  };
  Patience patience(timeout);
  if (!patience.until([&](milliseconds slice) { return changed_.wait_for(lock, slice, has_come); }))
    return std::nullopt;
  Arrival arrival = std::move(*it);
  waiting_.erase(it);
  return arrival;
}

bool send_frame(SealedLink& link, wire::Type type, u64 seq, const void* body, size_t bytes) {
  syscalls::Bytes message(sizeof(wire::Frame) + bytes);
  const wire::Frame frame{type, static_cast<u32>(bytes), seq};
  memcpy(message.data(), &frame, sizeof frame);
  if (bytes > 0) memcpy(message.data() + sizeof frame, body, bytes);
  return link.send(message.data(), message.size());
}

namespace {

// False: link broken or out of step.
bool receive_head(SealedLink& link, u64 seq, wire::Reply* reply) {
  struct {
    wire::Frame frame;
    wire::Reply reply;
  } head;
  static_assert(sizeof head == sizeof(wire::Frame) + sizeof(wire::Reply));
  if (!link.receive(&head, sizeof head)) return false;
  *reply = head.reply;
  const bool in_step = head.frame.type == wire::Type::reply && head.frame.seq == seq &&
                       head.frame.bytes <= wire::kMaxFrame &&
                       head.reply.out_bytes + sizeof(wire::Reply) == head.frame.bytes;
  if (in_step) return true;
  fmt::print(stderr, "omig-host: a deputy answers out of step: type {} seq {} for {}\n",
             static_cast<u32>(head.frame.type), head.frame.seq, seq);
  return false;
}

constexpr size_t kFirstRoom = 4096;

}  // namespace

bool ReplyStream::begin(SealedLink& link, u64 seq, wire::Reply* reply) {
  link_ = &link;
  if (buffer_.empty()) buffer_.resize(kFirstRoom);
  at_ = end_ = left_ = 0;
  if (!receive_head(link, seq, reply)) return false;
  left_ = reply->out_bytes;
  end_ = std::min<u64>(left_, kFirstRoom);
  return link.receive(buffer_.data(), end_);
}

const u8* ReplyStream::take(u64 bytes) {
  if (bytes > left_) return nullptr;
  const size_t here = end_ - at_;
  if (here < bytes) {
    if (buffer_.size() < bytes) {
      syscalls::Bytes larger(kMostAtOnce);
      memcpy(larger.data(), buffer_.data() + at_, here);
      buffer_.swap(larger);
    } else {
      memmove(buffer_.data(), buffer_.data() + at_, here);
    }
    at_ = 0;
    end_ = here;
    if (!link_->receive(buffer_.data() + here, bytes - here)) return nullptr;
    end_ = bytes;
  }
  const u8* taken = buffer_.data() + at_;
  at_ += bytes;
  left_ -= bytes;
  return taken;
}

bool ReplyStream::finish() {
  while (left_ > 0) {
    if (take(std::min<u64>(left_, kMostAtOnce)) == nullptr) return false;
  }
  return true;
}

bool receive_reply(SealedLink& link, u64 seq, wire::Reply* reply, std::vector<u8>* output) {
  constexpr u32 kMost = 2u << 20;  // the host's own calls ask for 1 MiB at a time
  if (!receive_head(link, seq, reply) || reply->out_bytes > kMost) return false;
  output->resize(reply->out_bytes);
  return link.receive(output->data(), output->size());
}

bool receive_reply_within(SealedLink& link, u64 seq, wire::Reply* reply, milliseconds timeout) {
  pollfd waiting{link.get(), POLLIN, 0};
  Patience patience(timeout);
  if (!link.has_input() &&
      !patience.until([&](milliseconds slice) { return poll(&waiting, 1, static_cast<int>(slice.count())) == 1; }))
    return false;
  std::vector<u8> ignored;
  return receive_reply(link, seq, reply, &ignored);
}

std::optional<Heard> hear(SealedLink& ear) {
  const auto is_signal = [](const wire::Frame& f) {
    return f.type == wire::Type::signal && f.bytes == sizeof(siginfo_t);
  };
  wire::Frame frame;
  if (!ear.receive(&frame, sizeof frame)) return std::nullopt;
  Heard heard{frame.type, frame.seq};
  if (is_signal(frame)) {
    if (!ear.receive(&heard.signals.emplace_back(), sizeof(siginfo_t))) return std::nullopt;
    struct {
      wire::Frame frame;
      siginfo_t info;
    } next;
    while (heard.signals.size() < Heard::kMostSignals && ear.peek(&next, sizeof next) && is_signal(next.frame) &&
           ear.receive(&next, sizeof next)) {
      heard.signals.push_back(next.info);
      heard.seq = next.frame.seq;
    }
  } else if (wire::Directed directed; frame.type == wire::Type::directed && frame.bytes == sizeof directed) {
    if (!ear.receive(&directed, sizeof directed)) return std::nullopt;
    static_assert(sizeof(siginfo_t) == sizeof directed.info);
    memcpy(&heard.signals.emplace_back(), directed.info, sizeof directed.info);
    heard.slot = directed.slot;
  } else if (wire::Reply reply; frame.type == wire::Type::reply && frame.bytes >= sizeof reply &&
                                frame.bytes <= sizeof reply + wire::kMostPinBytes) {
    heard.bytes.resize(frame.bytes - sizeof reply);
    if (!ear.receive(&reply, sizeof reply)) return std::nullopt;
    if (!heard.bytes.empty() && !ear.receive(heard.bytes.data(), heard.bytes.size())) return std::nullopt;
    heard.ret = reply.ret;
  } else {
    return std::nullopt;
  }
  return heard;
}

}  // namespace omig::host
