// SPDX-License-Identifier: Apache-2.0
// The pages of a pre-copy on their way from one host to another.
//
// TLS has records of at most 16 KiB, and copies each twice. So between the welcome and the image, the source writes
// sealed records (lib/wire/link.h) of a whole batch straight to the connection's socket, under a key that is exported
// from the session. The target reads no more than each record, and answers by TLS. A record of one byte is a Mark.
// The kernel sends each record while the next is read and sealed. The ring is idle again after each mark.
#pragma once

#include "homed/host/memory/pre_copy.h"
#include "lib/link/conversation.h"
#include "lib/link/ring_socket.h"
#include "lib/link/sealed.h"

namespace omig::host {

struct StreamKey {
  Token key{};
  wire::Cipher cipher = wire::Cipher::aes128_gcm;

  // `earlier_moves` is as for Conversation::link_token().
  static StreamKey of(const Conversation& peer, u64 earlier_moves, wire::Cipher cipher);
};

enum class StreamMark : u8 {
  round = 1,  // The target acknowledges this one.
  end = 2,
};

class PageStreamWriter final : public PageTarget {
 public:
  PageStreamWriter(int socket, std::shared_ptr<Ring> ring, const StreamKey& key,
                   std::function<bool()> await_acknowledgement)
      : seal_(key.key, key.cipher, true),
        await_acknowledgement_(std::move(await_acknowledgement)),
        socket_(socket, std::move(ring)) {}

  std::optional<u64> put(const PageRuns& batch) override;
  bool sync() override { return mark(StreamMark::round) && await_acknowledgement_(); }
  bool end() { return mark(StreamMark::end); }

 private:
  bool mark(StreamMark mark);
  bool write(std::span<const u8> message);

  Seal seal_;
  const std::function<bool()> await_acknowledgement_;
  BatchEncoder encoder_;
  std::vector<u8> sealing_, sending_;
  RingSocket socket_;  // It may be sending, so it is destroyed first.
};

class PageStreamReader {
 public:
  PageStreamReader(int socket, std::shared_ptr<Ring> ring, const StreamKey& key)
      : socket_(socket, std::move(ring)), seal_(key.key, key.cipher, false) {}

  // Puts pages into the process up to the next mark. Returns nothing if the source is gone or sent nonsense, such as a
  // page outside of `areas`, or if the process does not take them.
  std::optional<StreamMark> receive(pid_t pid, const Ranges& areas);

 private:
  std::optional<std::span<const u8>> read();

  RingSocket socket_;
  Seal seal_;
  BatchDecoder decoder_;
  std::vector<u8> record_ = std::vector<u8>(wire::kMostBatchMessage + wire::kTagBytes);
};

}  // namespace omig::host
