// SPDX-License-Identifier: Apache-2.0
#include "lib/link/sealed_stream.h"

namespace omig {

bool SealedStream::send(std::span<const u8> message) {
  sealing_.clear();
  while (!message.empty()) {
    const std::span<const u8> part = message.first(std::min<size_t>(message.size(), wire::kMaxRecord));
    if (!link_.seal(part, &sealing_)) break;
    message = message.subspan(part.size());
  }
  flush();
  std::swap(sealing_, sending_);
  socket_.emplace(link_.source(), ring_).begin_send(sending_);
  if (message.empty()) return true;
  // The link is changing its connection, or has ended.
  flush();
  return link_.send(message.data(), message.size());
}

// There is no time limit, because the deputy may be stopped. The link's keepalive ends a connection that is dead.
void SealedStream::flush() {
  if (!socket_) return;
  Patience unlimited(std::chrono::years(100));
  socket_->finish_send(unlimited);
  socket_.reset();
}

}  // namespace omig
