// SPDX-License-Identifier: Apache-2.0
// The hosted end of the links that lib/wire/link.h describes: records sealed by OpenSSL, which the engine's BearSSL
// opens; and links that outlive their connections.
#pragma once

#include <openssl/evp.h>

#include <atomic>
#include <condition_variable>
#include <memory>
#include <mutex>
#include <span>
#include <vector>

#include "lib/link/peer.h"
#include "lib/wire/link.h"

namespace omig {

using Token = std::array<u8, wire::kTokenBytes>;

wire::Cipher best_cipher();

// One direction of a link: each record that is sealed or opened counts.
class Seal {
 public:
  // count: of the records that there have been with this key.
  Seal(std::span<const u8> key, wire::Cipher cipher, bool seals, u64 count = 0);

  // A whole record of 1 to kMaxRecord bytes, appended to `record`. `hello`: it is the first one. `received`: see
  // wire::RecordHead.
  void seal(std::span<const u8> plain, std::vector<u8>* record, const wire::Hello* hello = nullptr, u64 received = 0);
  // In place; the tag lies behind the bytes. False: it is not the record that was sealed, and nothing may be believed.
  bool open(const wire::RecordHead& head, u8* data, const wire::Hello* hello = nullptr);
  u64 count() const { return count_; }

 private:
  struct Freed {
    void operator()(EVP_CIPHER_CTX* context) const { EVP_CIPHER_CTX_free(context); }
  };
  void use_key();
  void begin(const wire::RecordHead& head, const wire::Hello* hello);

  std::unique_ptr<EVP_CIPHER_CTX, Freed> context_;
  std::array<u8, wire::kKeyBytes> key_{};
  wire::Cipher cipher_;
  bool seals_;
  u64 count_;
};

struct Seals {
  Seal to_host, from_host;
};
// Of the link that begins with this hello; `host`: for its end. Nothing: a cipher that we do not know.
std::optional<Seals> seals_of(const Token& token, const wire::Hello& hello, bool host);

constexpr size_t record_bytes(size_t plain) { return sizeof(wire::RecordHead) + plain + wire::kTagBytes; }
// Its bytes are 0 if a record does not begin so.
wire::RecordHead record_head(const u8* record);

// Returns the plain bytes of a link's first record, or nothing if it was not sealed with this token for this hello.
std::optional<std::vector<u8>> open_first_record(Seals& seals, const wire::Hello& hello, std::span<const u8> record);

// A link of which we are an end. Blocking; several threads may send, one receives. False: the link is at its end.
//
// Once it persists, and if the deputy has patience (Hello::patience_s), a broken connection is not the end: both calls
// wait until the deputy has come back through resume(). A thread's link waits for ever, for its deputy may sit in a
// call; the ear's, on which nobody sits, as long as the deputy tries, and who sends on it does not wait at all. Whoever
// learns that the deputy is gone says so.
class SealedLink {
  struct State;

 public:
  SealedLink() = default;
  // The host's end, once a hello has been read from the connection: waits for the first record, which shows that the
  // other end knows the token, and leaves it in *first. No link: it does not, or says something else, and fd is kept.
  static SealedLink answer(Fd& fd, const Token& token, const wire::Hello& hello, std::vector<u8>* first,
                           milliseconds timeout);
  // The same when homed has read the first record as well.
  static SealedLink answer(Fd& fd, const Token& token, const wire::Hello& hello, std::span<const u8> record,
                           std::vector<u8>* first);

  // What is left of a link in other hands: enough to give it another connection, not enough to keep it.
  class Trace {
   public:
    // This link, broken or not, has a new connection, `word`: answers with a Resumed there, and sends what the deputy
    // has not opened. False: the link is no more, or cannot go on from there; that is answered, too. So does an empty
    // trace, which is that of a link that there never was.
    bool resume(SealedLink word, const wire::Resume& resume) const;
    bool is_gone() const { return state_.expired(); }

   private:
    friend class SealedLink;
    static void refuse(SealedLink word);
    std::weak_ptr<State> state_;
  };
  Trace trace() const;

  bool valid() const { return state_ != nullptr; }
  explicit operator bool() const { return valid(); }
  int get() const;
  void reset() { state_.reset(); }
  // For how long, at most, its deputy is away before it comes back to it or has given it up; 0: it never comes back.
  std::chrono::seconds longest_absence() const;
  // Whether its deputy's machine can be reached now; takes up to a second.
  bool machine_answers() const;
  // From now on the deputy may be told that it is one, and nobody knows whether it has heard that until it answers: if
  // it has, it comes back to a broken connection. What cannot be sent now has not been heard; whoever waits for the
  // answer waits as long as the deputy may still come. Before, both sides must know at once that a move is broken.
  void await_decision();
  // From now on: the guest runs, and its deputy serves it.
  void persist();
  // The deputy has nothing more to come back for: a connection that breaks is the end again, also for who waits.
  void expect_nobody();
  // Its deputy's process is stopped, or goes on: while it is stopped it cannot come back.
  void stand_still(bool still);
  // Nothing more is to be sent or received; whoever waits does not any longer.
  void end();
  // For tests, what a network may do: the connection is reset.
  void reset_connection();
  // The deputy has closed its end, or will not come back.
  bool is_over() const;

  bool send(const void* data, size_t bytes);
  bool receive(void* data, size_t bytes);
  size_t receive_some(void* data, size_t most);  // at least one byte; 0: broken
  // Bytes that have come already, and stay.
  bool peek(void* data, size_t bytes);
  bool has_input();

  // For an event loop that does the socket I/O itself, as the one who receives. If any of that I/O fails, receive()
  // finds out what has become of the link; what seal() has sealed is sent again on a new connection.
  struct Inbox {
    int fd = -1;  // It stays open until the next call of who receives, even if the link gets another connection.
    std::span<u8> room;
  };
  // Returns where the next bytes are to be received. All that has come must have been taken (has_input() is false).
  Inbox inbox();
  void received(size_t bytes);
  // Returns the inbox' descriptor.
  int source() const;
  // Seals at most kMaxRecord bytes and appends the record, which is to be sent to that descriptor. False: use send().
  bool seal(std::span<const u8> plain, std::vector<u8>* records);
  // Returns the bytes of the present record that have not been taken.
  std::span<const u8> buffered();
  // Returns true if receive() would fail without waiting for the socket.
  bool has_failed() const;

 private:
  explicit SealedLink(std::shared_ptr<State> state) : state_(std::move(state)) {}
  bool open_next();
  bool fill(bool wait);
  std::shared_ptr<State> state_;
};

}  // namespace omig
