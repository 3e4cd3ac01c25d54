// SPDX-License-Identifier: Apache-2.0
// A link as both of its ends receive it: the host's, and the engine's own source. The input is what somebody with the
// keys says, record by record, and what the network does to each. Exactly what came before the first harm is heard.
// The host then takes the same bytes for a deputy's replies, or for what its ear says.
#include "homed/host/net/channel.h"
#include "tests/fuzz/fuzz.h"
// After fuzz.h: the engine's source has no includes of the C library.
#include "preload/engine/records.cpp"
#include "preload/engine/seal.cpp"

namespace omig::engine {

bool take_directed(SlotBlock&) { return false; }
bool mend(SlotBlock&) { return false; }
long end_of(int) { return kClosed; }
long send_plainly(int, const u8*, u64) { return 0; }

}  // namespace omig::engine

namespace {

using namespace omig;

constexpr Token kToken{1};
const fuzz::Goals goals{"reply", "signal"};

enum class Harm : u8 { changed = 1, left_out, twice, cut, not_sealed };  // any other: none

struct Traffic {
  std::vector<u8> carried, believed;
};

Traffic traffic_of(fuzz::Bytes script, Seal& seal) {
  constexpr size_t kFitsIntoASocket = 32 << 10;  // with one more record, twice
  Traffic traffic;
  std::vector<u8> sealed;
  std::vector<std::pair<size_t, size_t>> ends;  // of each record: in `sealed`, in `believed`
  while (!script.empty() && std::max(sealed.size(), traffic.carried.size()) < kFitsIntoASocket) {
    const auto harm = script.take<Harm>();
    const size_t where = script.take<u8>();
    std::vector<u8> plain(size_t{script.take<u16>()} + 1), record;
    script.take(plain.data(), std::min(plain.size(), script.rest().size()));
    seal.seal(plain, &record, nullptr, where);
    sealed.insert(sealed.end(), record.begin(), record.end());
    traffic.believed.insert(traffic.believed.end(), plain.begin(), plain.end());
    ends.emplace_back(sealed.size(), traffic.believed.size());
    switch (harm) {
      case Harm::changed: record[where % record.size()] ^= 1; break;
      case Harm::left_out: record.clear(); break;
      case Harm::twice: traffic.carried.insert(traffic.carried.end(), record.begin(), record.end()); break;
      case Harm::cut: record.resize(where % record.size()); break;
      case Harm::not_sealed: record = plain; break;
    }
    traffic.carried.insert(traffic.carried.end(), record.begin(), record.end());
  }
  const auto is_intact = [&](size_t bytes) {
    return bytes <= traffic.carried.size() && memcmp(sealed.data(), traffic.carried.data(), bytes) == 0;
  };
  const auto harmed = std::partition_point(ends.begin(), ends.end(), [&](auto end) { return is_intact(end.first); });
  traffic.believed.resize(harmed == ends.begin() ? 0 : std::prev(harmed)->second);
  return traffic;
}

template <class Receive>
void claim_heard(const Traffic& traffic, Receive receive) {
  std::vector<u8> heard(traffic.believed.size());
  u8 more;
  CLAIM(heard.empty() || receive(heard.data(), heard.size()));
  CLAIM(heard == traffic.believed && !receive(&more, 1));
}

void to_engine(const fuzz::Bytes& script, const wire::Hello& hello) {
  const Traffic traffic = traffic_of(script, seals_of(kToken, hello, true)->from_host);
  const fuzz::Peer peer(traffic.carried.data(), traffic.carried.size());
  alignas(kPageSize) static u8 slot[kSlotIncoming + kRecordRoom];  // it ends where its records must
  SlotBlock& block = *new (slot) SlotBlock{};
  block.link_fd = peer.fd() + 1;
  engine::begin_seals(engine::seals_of(block), kToken.data(), hello);
  claim_heard(traffic, [&](u8* to, size_t count) { return engine::recv_exact(block, to, count) == 0; });
}

// As a guest's calls take them, in pieces, and as the host's own do.
void take_replies(SealedLink& link) {
  host::ReplyStream stream;
  wire::Reply reply;
  std::vector<u8> output;
  while (stream.begin(link, 0, &reply)) {
    u64 taken = 0;
    for (u64 piece = reply.open_limit % 64 + 1; piece <= stream.kMostAtOnce; taken += piece, piece *= 3) {
      const u8* const bytes = stream.take(piece);
      if (bytes == nullptr) break;
      output.assign(bytes, bytes + piece);
    }
    CLAIM(taken <= reply.out_bytes);
    if (!stream.finish() || !host::receive_reply(link, 0, &reply, &output)) return;
    goals.reached("reply");
    CLAIM(output.size() == reply.out_bytes);
  }
}

// Each frame that is heard was said, with the size of its type.
void take_from_ear(SealedLink& link, const Traffic& traffic) {
  fuzz::Bytes said(traffic.believed.data(), traffic.believed.size());
  while (const auto heard = host::hear(link)) {
    CLAIM(heard->signals.empty() == (heard->type == wire::Type::reply));
    wire::Frame frame{};
    for (size_t i = 0; i < std::max<size_t>(heard->signals.size(), 1); ++i) {
      u8 body[sizeof(wire::Directed)];
      CLAIM(said.take(&frame, sizeof frame) && frame.type == heard->type);
      if (frame.type == wire::Type::reply) {
        std::vector<u8> output(heard->bytes.size());
        CLAIM(output.size() <= wire::kMostPinBytes && frame.bytes == sizeof(wire::Reply) + output.size());
        CLAIM(said.take(body, sizeof(wire::Reply)) && (output.empty() || said.take(output.data(), output.size())));
        CLAIM(output == heard->bytes);
        break;
      }
      CLAIM(frame.bytes <= sizeof body && said.take(body, frame.bytes));
      goals.reached("signal");
      CLAIM(frame.bytes >= sizeof(siginfo_t));
      CLAIM(memcmp(&heard->signals[i], body + frame.bytes - sizeof(siginfo_t), sizeof(siginfo_t)) == 0);
    }
    CLAIM(frame.seq == heard->seq);
  }
}

enum How : u8 { kBestCipher = 1, kToEngine = 2, kAsReplies = 4, kAsEar = 8 };

void to_host(const fuzz::Bytes& script, const wire::Hello& hello, u8 how) {
  Seal seal = std::move(seals_of(kToken, hello, false)->to_host);
  std::vector<u8> first(hello.extra_bytes), all;
  seal.seal(first, &all, &hello);
  const Traffic traffic = traffic_of(script, seal);
  all.insert(all.end(), traffic.carried.begin(), traffic.carried.end());
  const fuzz::Peer peer(all.data(), all.size());
  Fd connection(dup(peer.fd()));
  SealedLink link = SealedLink::answer(connection, kToken, hello, &first, milliseconds(1'000));
  CLAIM(link);
  if ((how & kAsReplies) != 0) return take_replies(link);
  if ((how & kAsEar) != 0) return take_from_ear(link, traffic);
  claim_heard(traffic, [&](u8* to, size_t count) { return link.receive(to, count); });
}

}  // namespace

int LLVMFuzzerTestOneInput(const u8* data, size_t size) {
  fuzz::Bytes script(data, size);
  const u8 how = script.take<u8>();
  wire::Hello hello{.cipher = (how & kBestCipher) != 0 ? best_cipher() : wire::Cipher::chacha20_poly1305,
                    .extra_bytes = 1};
  // No two links have the same keys. Else the fuzzer, which sees what is compared, plays records of other inputs.
  const size_t nonce = std::hash<std::string_view>()({reinterpret_cast<const char*>(data), size});
  memcpy(hello.nonce, &nonce, sizeof nonce);
  if ((how & kToEngine) != 0)
    to_engine(script, hello);
  else
    to_host(script, hello, how);
  return 0;
}
