// SPDX-License-Identifier: Apache-2.0
// The host's end of the links to deputies: where they arrive, and frames on them.
//
// homed passes each connection of a visit to its Doorway, which believes none that does not know the token, and keeps
// thread and ear links until the part that expects them (an arrival, a fork, a new thread) claims them. What was
// recorded and is played again has a nonce that was there before. A deputy whose connection broke and who comes again
// is led to its link (sealed.h).
#pragma once

#include <signal.h>

#include <condition_variable>
#include <list>
#include <map>
#include <memory>
#include <mutex>
#include <optional>

#include "lib/link/sealed.h"
#include "lib/syscalls/marshal.h"
#include "lib/wire/link.h"

namespace omig::host {

struct Arrival {
  SealedLink link;
  wire::Hello hello;
  wire::ThreadExtra thread;
  wire::ProcessExtra process;
};

class Doorway {
 public:
  struct Commander {
    SealedLink link;
    std::string first_order;
  };

  explicit Doorway(const Token& token) : token_(token) {}
  // Takes a connection whose hello and first record have been read. It may block only for a link that is resumed. A
  // commander is returned, to be served by the caller.
  std::optional<Commander> admit(Fd fd, const wire::Hello& hello, std::span<const u8> record);

  // A link of that role from that process; tid 0: any (the ear's number is nobody's business). Empty after the
  // time-out.
  std::optional<Arrival> wait(wire::Role role, i32 pid, i32 tid, milliseconds timeout);
  // Returns the processes whose first thread has a link that nobody has taken yet.
  std::vector<i32> unclaimed_processes();
  // From now on who comes is the deputy of a child or thread that has just been born: a connection that breaks before
  // anybody has waited for it is made again.
  void expect_births();

 private:
  SealedLink welcome(Fd fd, const wire::Hello& hello, std::span<const u8> record, std::vector<u8>* first);
  void resume(SealedLink word, const std::vector<u8>& first);
  void forget_traces();

  Token token_;
  std::mutex mutex_;
  std::condition_variable changed_;
  std::list<Arrival> waiting_;
  bool births_only_ = false;
  using Nonce = std::array<u8, wire::kNonceBytes>;
  std::map<Nonce, SealedLink::Trace> links_;  // by the nonces of their hellos
  std::vector<u64> ended_;                    // the beginnings of earlier ones', sorted
  size_t most_traces_ = 4096;                 // in links_, before those that are gone move to ended_
};

// Blocking, no time-out: a deputy may sit in a call for ever. False: the link is broken.
bool send_frame(SealedLink& link, wire::Type type, u64 seq, const void* body = nullptr, size_t bytes = 0);

// A reply whose output is taken off the link while it arrives: the deputy sends on while the guest's memory is written.
class ReplyStream final : public syscalls::Stream {
 public:
  // Waits for the reply to `seq`, and takes a small one off the link as a whole, wanted or not. False: link broken or
  // out of step.
  bool begin(SealedLink& link, u64 seq, wire::Reply* reply);
  const u8* take(u64 bytes) override;
  bool is_off_link() const { return left_ == end_ - at_; }
  // Takes what nobody wanted: the link is free for the next call then. False: it broke, now or before.
  bool finish();

 private:
  SealedLink* link_ = nullptr;
  syscalls::Bytes buffer_;
  size_t at_ = 0, end_ = 0;  // what of the buffer has not been taken
  u64 left_ = 0;             // of the output, in the buffer and on the link
};

// Waits for the reply to `seq`. False: link broken or out of step.
// `output` gets the reply's byte stream.
bool receive_reply(SealedLink& link, u64 seq, wire::Reply* reply, std::vector<u8>* output);
// The same with a time limit, for moments when the deputy owes a quick answer.
bool receive_reply_within(SealedLink& link, u64 seq, wire::Reply* reply, milliseconds timeout);

// What a deputy's ear says.
struct Heard {
  static constexpr size_t kMostSignals = 1024;  // a deputy that never pauses must not fill our memory

  wire::Type type;                 // signal, directed or reply
  u64 seq = 0;                     // of the last signal, or of the order that is answered
  std::vector<siginfo_t> signals;  // all that came together, or the directed one
  u32 slot = 0;                    // of the thread that it is directed to
  i64 ret = 0;                     // of a reply
  std::vector<u8> bytes;           // These are a reply's output.
};
// Waits for it. Nothing: the link is at its end, or that was not an ear's frame.
std::optional<Heard> hear(SealedLink& ear);

}  // namespace omig::host
