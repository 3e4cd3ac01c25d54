// SPDX-License-Identifier: Apache-2.0
// The client's end of a connection to a node's exports. Any thread may use this class.
#pragma once

#include <mutex>

#include "lib/link/conversation.h"
#include "lib/mfs/protocol.h"

namespace omig::mfs {

class Connection {
 public:
  // `admission` is homed's answer to `mfs_ticket`. The connection breaks if the server is silent for `timeout`.
  // `node` is the caller's own, if it reads blocks.
  Connection(const nlohmann::json& admission, milliseconds timeout, std::string_view node = "");

  // Returns -EIO if the connection is or gets broken. No call is ever repeated. Returns -EINTR if it has to wait
  // and `is_abandoned` says so. The call may then still be executed, but before any later one.
  using IsAbandoned = bool (*)();
  Reply call(const Call& call, IsAbandoned is_abandoned = [] { return false; });
  // Returns all these bytes in blocks of that size, or none. Within one machine they come without the cipher.
  std::vector<std::string> read_blocks(u32 handle, u64 from, u64 bytes, u64 block_bytes);
  // Returns false if it is broken, or if the server has ended or may be about to.
  bool is_usable();

 private:
  struct Unanswered {
    Op op;
    milliseconds time_left;
  };

  void send(const Call& call);
  Reply receive(IsAbandoned is_abandoned);

  const milliseconds timeout_;
  bool is_local_ = false;
  std::timed_mutex mutex_;  // It is held for a whole call, and protects the following fields.
  Conversation server_;
  std::chrono::steady_clock::time_point used_at_ = std::chrono::steady_clock::now();
  size_t open_files_ = 0;
  std::optional<Unanswered> unanswered_;
};

}  // namespace omig::mfs
