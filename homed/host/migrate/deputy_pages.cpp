// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/deputy_pages.h"

#include <fmt/format.h>

#include <cstring>

#include "homed/host/net/channel.h"

namespace omig::host {

Ranges DeputyPages::ask_for_digests(const Ranges& ranges, PreCopy& pre_copy) {
  constexpr size_t kAtOnce = 8;
  std::deque<std::pair<u64, wire::PageRun>> asked;
  Ranges unknown = ranges;
  std::vector<u8> output;
  const auto take_reply = [&] {
    const auto [seq, pages] = asked.front();
    asked.pop_front();
    wire::Reply reply;
    if (error_ == 0 && !receive_reply(deputy_.link(), seq, &reply, &output)) error_ = -EPIPE;
    if (error_ != 0 || reply.ret != 0 || output.size() != pages.bytes / kPageSize * sizeof(wire::PageDigest)) return;
    for (u64 i = 0; i < pages.bytes / kPageSize; ++i) {
      wire::PageDigest digest;
      std::memcpy(&digest, &output[i * sizeof digest], sizeof digest);
      if (digest != wire::PageDigest()) pre_copy.assume(pages.address + i * kPageSize, digest);
    }
    unknown -= Range(pages.address, pages.address + pages.bytes);
  };
  wire::DigestRequest request;
  std::ranges::copy(pre_copy.digest_key(), std::begin(request.key));
  for (const Range& range : ranges) {
    for (u64 at = range.lower(); at < range.upper() && !is_called_off_(); at += wire::kMostDigestedBytes) {
      request.pages = {at, std::min(wire::kMostDigestedBytes, range.upper() - at)};
      asked.emplace_back(deputy_.send(wire::kDigestPages, bytes_of(request)), request.pages);
      if (asked.size() == kAtOnce) take_reply();
    }
  }
  while (!asked.empty()) take_reply();
  return unknown;
}

// The link keeps what home has not confirmed, so home is asked to confirm as it goes.
std::optional<u64> DeputyPages::put(const PageRuns& batch) {
  constexpr u64 kAskAfterBytes = 2 << 20;
  constexpr size_t kMostAwaited = 2;
  if (error_ == 0 && is_called_off_()) error_ = -ECANCELED;
  if (error_ != 0) return std::nullopt;
  const std::span<u8> message = encoder_.encode_for(deputy_.link().get(), batch);
  const wire::Frame frame{wire::kWritePages, static_cast<u32>(message.size()), deputy_.next_seq()};
  std::memcpy(message.data() - sizeof frame, &frame, sizeof frame);
  if (!stream_.send({message.data() - sizeof frame, sizeof frame + message.size()})) error_ = -EPIPE;
  unasked_bytes_ += message.size();
  if (unasked_bytes_ >= kAskAfterBytes) ask_for_reply();
  if (!await_replies(kMostAwaited)) return std::nullopt;
  return sizeof frame + message.size();
}

bool DeputyPages::sync() {
  ask_for_reply();
  return await_replies(0);
}

void DeputyPages::ask_for_reply() {
  unasked_bytes_ = 0;
  stream_.flush();
  awaited_.push_back(deputy_.send(wire::kWritePages, bytes_of(wire::PagesHead())));
}

bool DeputyPages::await_replies(size_t may_remain) {
  if (awaited_.size() > may_remain) stream_.flush();
  for (; awaited_.size() > may_remain; awaited_.pop_front()) {
    const std::optional<wire::Reply> reply = deputy_.await_reply(awaited_.front());
    if (error_ == 0) error_ = reply ? reply->ret : -EPIPE;
  }
  return error_ == 0;
}

Error DeputyPages::error() const {
  if (error_ == -ECANCELED) return {ErrorCode::busy, "busy: its first thread has just ended, try again"};
  if (error_ == -EPIPE) return {ErrorCode::failed, "the link to its home broke"};
  return {ErrorCode::failed,
          fmt::format("home cannot take it back: memory: {}", std::strerror(static_cast<int>(-error_)))};
}

}  // namespace omig::host
