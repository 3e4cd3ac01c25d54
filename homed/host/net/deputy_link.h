// SPDX-License-Identifier: Apache-2.0
// A Deputy at the other end of a sealed link. One party uses it at a time: whoever serves or has frozen its thread.
#pragma once

#include <atomic>

#include "homed/host/net/deputy.h"
#include "lib/link/sealed.h"
#include "lib/syscalls/marshal.h"

namespace omig::host {

// Returns the frame of a call. `flags` are added to those of its row.
syscalls::Bytes encode_call(u32 nr, std::span<const Argument> arguments, u64 seq = 0, u32 flags = 0);

// Copies a reply's output to where the arguments want it. Returns false if it is not what the result promises. No
// number of a deputy's is believed: the guest can write to its links at home, and the bytes may end up in the guest.
bool decode_outputs(i64 result, std::span<const Argument> arguments, std::span<const u8> output);

class DeputyLink final : public Deputy {
 public:
  // The process to which the thread belongs.
  class Owner {
   public:
    virtual ~Owner() = default;
    virtual void on_reply(const wire::Reply& reply) = 0;
    virtual void on_deputy_lost() = 0;
    // Sends its posted calls. Returns the batch that the next frame has to wait for at home, or 0.
    virtual u64 flush_posts() { return 0; }
  };

  DeputyLink(SealedLink link, u64 first_seq, Owner& owner) : link_(std::move(link)), seq_(first_seq), owner_(owner) {}

  long execute(u32 nr, std::span<const Argument> arguments) override;
  std::vector<long> execute_all(std::span<const DeputyCall> calls) override;
  void post_all(std::span<const PlainCall> calls) override;
  void post(u32 nr, std::initializer_list<Argument> arguments) override;
  void await_posted() override;
  std::optional<wire::Reply> request(wire::Type type, std::span<const u8> body) override;
  bool tell(wire::Type type, std::span<const u8> body) override;
  void await_end(milliseconds limit) override;

  // These let several frames be on their way together. Replies come in the order of their frames.
  u64 next_seq() { return ++seq_; }
  u64 last_seq() const { return seq_; }
  u64 send(wire::Type type, std::span<const u8> body);
  // Gives each of these calls a sequence number, and sends them in one piece.
  std::vector<u64> send_calls(std::span<const syscalls::Bytes> calls);
  std::optional<wire::Reply> await_reply(u64 seq);

  // All other methods do this first, so that nothing overtakes the process' posted calls.
  void send_fence();
  SealedLink& link() { return link_; }

 private:
  std::vector<long> execute_batch(std::span<const DeputyCall> calls);

  SealedLink link_;
  std::atomic<u64> seq_;
  std::atomic<bool> has_posted_ = false;  // Nobody has called await_posted() since.
  Owner& owner_;
};

}  // namespace omig::host
