// SPDX-License-Identifier: Apache-2.0
// The requests of one session that the file server has yet to answer. A prefetch may be a second's work, and a guest
// must not wait for all of that. So requests keep their order only within a purpose, and the purposes take turns.
#pragma once

#include <algorithm>
#include <array>
#include <deque>

#include "homed/host/fileserver/name_protocol.h"

namespace omig::host {

class RequestQueue {
 public:
  bool empty() const { return bytes_ == 0; }
  // Without room, further requests are left in the socket.
  bool has_room() const { return bytes_ < kMostBytes; }

  void push(NameMessage request) {
    if (request.empty()) return;
    if (request.back().kind == NameItem::Kind::expedite) expedite(request.back().as<u64>());
    bytes_ += bytes_in(request);
    const auto purpose = static_cast<size_t>(request.front().as<NameRequest>().value_or(NameRequest()).purpose);
    queues_.at(purpose < queues_.size() ? purpose : 0).push_back(std::move(request));
  }

  // The queue must not be empty.
  NameMessage pop() {
    do turn_ = (turn_ + 1) % queues_.size();
    while (queues_.at(turn_).empty());
    NameMessage request = std::move(queues_.at(turn_).front());
    queues_.at(turn_).pop_front();
    bytes_ -= bytes_in(request);
    return request;
  }

 private:
  static constexpr size_t kMostBytes = 2 << 20;

  static size_t bytes_in(const NameMessage& request) {
    size_t bytes = 0;
    for (const NameItem& item : request) bytes += sizeof item + item.path.size() + item.data.size();
    return bytes;
  }

  void expedite(std::optional<u64> id) {
    for (std::deque<NameMessage>& queue : queues_) {
      const auto found = std::ranges::find(queue, id, [](const NameMessage& each) { return each.front().as<u64>(); });
      if (found != queue.end()) std::rotate(queue.begin(), found, found + 1);
    }
  }

  std::array<std::deque<NameMessage>, 4> queues_;
  size_t turn_ = 0, bytes_ = 0;
};

}  // namespace omig::host
