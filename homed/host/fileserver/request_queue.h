// SPDX-License-Identifier: Apache-2.0
// The requests of one session that the file server has yet to answer. A prefetch may be a second's work, and a guest
// must not wait for all of that. So requests keep their order only within a purpose. Those that are no prefetch are
// urgent, and a prefetch becomes so when its host expedites it.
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
    const auto index = static_cast<size_t>(head_of(request).purpose) - 1;
    (index < prefetches_.size() ? prefetches_.at(index) : urgent_).push_back(std::move(request));
  }

  std::optional<NameMessage> pop_urgent() { return pop(urgent_); }

  // The purposes take turns.
  std::optional<NameMessage> pop_prefetch() {
    for (size_t tried = 0; tried < prefetches_.size(); ++tried)
      if (auto request = pop(prefetches_.at(turns_++ % prefetches_.size()))) return request;
    return std::nullopt;
  }

 private:
  using Queue = std::deque<NameMessage>;
  static constexpr size_t kMostBytes = 2 << 20;

  static NameRequest head_of(const NameMessage& request) {
    return request.front().as<NameRequest>().value_or(NameRequest());
  }

  static size_t bytes_in(const NameMessage& request) {
    size_t bytes = 0;
    for (const NameItem& item : request) bytes += sizeof item + item.path.size() + item.data.size();
    return bytes;
  }

  std::optional<NameMessage> pop(Queue& queue) {
    if (queue.empty()) return std::nullopt;
    NameMessage request = std::move(queue.front());
    queue.pop_front();
    bytes_ -= bytes_in(request);
    return request;
  }

  // A request for names leaves out the directories that earlier ones describe, so it takes those along.
  void expedite(std::optional<u64> id) {
    for (Queue& queue : prefetches_) {
      const auto last = std::ranges::find_if(queue, [&](const NameMessage& each) { return head_of(each).id == id; });
      if (last == queue.end()) continue;
      const auto first = head_of(*last).purpose == NameRequest::Purpose::prefetch_names ? queue.begin() : last;
      std::move(first, last + 1, std::back_inserter(urgent_));
      queue.erase(first, last + 1);
    }
  }

  Queue urgent_;
  std::array<Queue, 3> prefetches_;
  size_t turns_ = 0, bytes_ = 0;
};

}  // namespace omig::host
