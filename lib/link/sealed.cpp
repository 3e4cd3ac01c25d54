// SPDX-License-Identifier: Apache-2.0
#include "lib/link/sealed.h"

#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <stdexcept>
#include <utility>

#include "lib/link/kept_records.h"
#include "lib/link/tcp_window.h"

namespace omig {

namespace {

using Nonce = std::array<u8, wire::kNonceBytes>;
// As much as fits into one record besides what has begun of the next.
constexpr size_t kIncomingBytes = 2 * record_bytes(wire::kMaxRecord);
// Most links never carry more than this at a time, and a host may have thousands.
constexpr size_t kFirstIncomingBytes = 2048;
// Of records that are kept for a deputy that may come back: a call's largest input, sealed. More are in flight only
// while a program's memory goes home.
constexpr size_t kMostKept = 68u << 20;
// How much later than we a deputy may see that its connection is broken: both have the same keepalive (channel.cpp).
constexpr std::chrono::seconds kKeepaliveTakes{30};
// Reset: the deputy's node is there and says that it knows nothing of the connection. A deputy that is alive is told
// the same by us, at its next keepalive.
constexpr std::chrono::seconds kAfterReset{15};
// Nobody says whether the home of a stopped program is still there.
constexpr std::chrono::hours kLongestStop{24};
constexpr std::chrono::seconds kNextLook{2};

void must(bool done) {
  if (!done) throw std::runtime_error("OpenSSL: out of memory");
}

// ChaCha20's from counter 0 on.
void key_stream(std::span<const u8> key, const Nonce& nonce, std::span<u8> to) {
  u8 iv[4 + wire::kNonceBytes] = {};  // OpenSSL: the counter, then the nonce
  std::copy(nonce.begin(), nonce.end(), iv + 4);
  static const EVP_CIPHER* const chacha20 = EVP_CIPHER_fetch(nullptr, "ChaCha20", nullptr);
  std::unique_ptr<EVP_CIPHER_CTX, decltype(&EVP_CIPHER_CTX_free)> context(EVP_CIPHER_CTX_new(), &EVP_CIPHER_CTX_free);
  std::ranges::fill(to, u8{0});
  int bytes = 0;
  must(context && EVP_EncryptInit_ex(context.get(), chacha20, nullptr, key.data(), iv) == 1 &&
       EVP_EncryptUpdate(context.get(), to.data(), &bytes, to.data(), static_cast<int>(to.size())) == 1);
}

// Each is fetched once, because OpenSSL would otherwise look it up by name for every new key.
const EVP_CIPHER* evp_of(wire::Cipher cipher) {
  static const EVP_CIPHER* const aes = EVP_CIPHER_fetch(nullptr, "AES-128-GCM", nullptr);
  static const EVP_CIPHER* const chacha = EVP_CIPHER_fetch(nullptr, "ChaCha20-Poly1305", nullptr);
  return cipher == wire::Cipher::aes128_gcm ? aes : chacha;
}

// After recv(2) has returned 0. The error of a connection that broke is told to one caller only; for the next it looks
// like the orderly end, but not to poll(2): there one side is closed, here both are. (TCP_INFO would do for TCP; of
// MPTCP it tells the first subflow's state.)
bool has_broken(int fd) {
  pollfd state{fd, 0, 0};
  return poll(&state, 1, 0) == 1 && (state.revents & POLLHUP) != 0;
}

bool send_plainly(int fd, const u8* data, size_t bytes) {
  while (bytes > 0) {
    const ssize_t sent = ::send(fd, data, bytes, MSG_NOSIGNAL);
    if (sent < 0 && errno == EINTR) continue;
    if (sent <= 0) return false;
    data += sent;
    bytes -= static_cast<size_t>(sent);
  }
  return true;
}

// Whether that machine answers at all, be it by refusing: nobody listens where a deputy had its end of a connection.
bool answers(const sockaddr_storage& machine) {
  constexpr int kSoon_ms = 1'000;
  const Fd fd(socket(machine.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
  if (connect(fd.get(), reinterpret_cast<const sockaddr*>(&machine), sizeof machine) == 0) return true;
  if (errno != EINPROGRESS) return errno == ECONNREFUSED;
  pollfd polled{fd.get(), POLLOUT, 0};
  if (poll(&polled, 1, kSoon_ms) <= 0) return false;
  int error = 0;
  socklen_t bytes = sizeof error;
  getsockopt(fd.get(), SOL_SOCKET, SO_ERROR, &error, &bytes);
  return error == 0 || error == ECONNREFUSED;
}

}  // namespace

wire::Cipher best_cipher() {
  const bool aes = __builtin_cpu_supports("aes") && __builtin_cpu_supports("pclmul");
  return aes ? wire::Cipher::aes128_gcm : wire::Cipher::chacha20_poly1305;
}

Seal::Seal(std::span<const u8> key, wire::Cipher cipher, bool seals, u64 count)
    : context_(EVP_CIPHER_CTX_new()), cipher_(cipher), seals_(seals), count_(count) {
  std::copy_n(key.begin(), key_.size(), key_.begin());
  use_key();
}

void Seal::use_key() {
  must(context_ &&
       EVP_CipherInit_ex(context_.get(), evp_of(cipher_), nullptr, key_.data(), nullptr, seals_ ? 1 : 0) == 1);
}

// The next record: its nonce is set, what is authenticated in clear has been taken in.
void Seal::begin(const wire::RecordHead& head, const wire::Hello* hello) {
  if (count_ != 0 && count_ % wire::kRecordsPerKey == 0) {
    Nonce all;
    all.fill(0xff);
    std::array<u8, wire::kKeyBytes> next;
    key_stream(key_, all, next);
    key_ = next;
    use_key();
  }
  Nonce nonce{};
  std::memcpy(nonce.data() + nonce.size() - sizeof count_, &count_, sizeof count_);
  ++count_;
  int ignored = 0;
  must(EVP_CipherInit_ex(context_.get(), nullptr, nullptr, nullptr, nonce.data(), -1) == 1 &&
       EVP_CipherUpdate(context_.get(), nullptr, &ignored, reinterpret_cast<const u8*>(&head), sizeof head) == 1);
  if (hello != nullptr)
    must(EVP_CipherUpdate(context_.get(), nullptr, &ignored, reinterpret_cast<const u8*>(hello), sizeof *hello) == 1);
}

void Seal::seal(std::span<const u8> plain, std::vector<u8>* record, const wire::Hello* hello, u64 received) {
  const wire::RecordHead head{static_cast<u32>(plain.size()), static_cast<u32>(received)};
  const size_t at = record->size();
  record->resize(at + record_bytes(head.bytes));
  u8* const to = record->data() + at;
  std::memcpy(to, &head, sizeof head);
  begin(head, hello);
  u8* const text = to + sizeof head;
  int done = 0, rest = 0;
  must(EVP_CipherUpdate(context_.get(), text, &done, plain.data(), static_cast<int>(head.bytes)) == 1 &&
       EVP_CipherFinal_ex(context_.get(), text + done, &rest) == 1 &&
       EVP_CIPHER_CTX_ctrl(context_.get(), EVP_CTRL_AEAD_GET_TAG, wire::kTagBytes, text + head.bytes) == 1);
}

bool Seal::open(const wire::RecordHead& head, u8* data, const wire::Hello* hello) {
  begin(head, hello);
  int done = 0, rest = 0;
  return EVP_CipherUpdate(context_.get(), data, &done, data, static_cast<int>(head.bytes)) == 1 &&
         EVP_CIPHER_CTX_ctrl(context_.get(), EVP_CTRL_AEAD_SET_TAG, wire::kTagBytes, data + head.bytes) == 1 &&
         EVP_CipherFinal_ex(context_.get(), data + done, &rest) == 1;
}

std::optional<Seals> seals_of(const Token& token, const wire::Hello& hello, bool host) {
  if (hello.cipher != wire::Cipher::aes128_gcm && hello.cipher != wire::Cipher::chacha20_poly1305) return std::nullopt;
  Nonce nonce;
  std::copy_n(hello.nonce, nonce.size(), nonce.begin());
  std::array<u8, 2 * wire::kKeyBytes> keys;
  key_stream(token, nonce, keys);
  const std::span<const u8> all(keys);
  return Seals{Seal(all.first(wire::kKeyBytes), hello.cipher, !host),
               Seal(all.last(wire::kKeyBytes), hello.cipher, host)};
}

wire::RecordHead record_head(const u8* record) {
  wire::RecordHead head;
  std::memcpy(&head, record, sizeof head);
  if (head.bytes > wire::kMaxRecord) head.bytes = 0;
  return head;
}

std::optional<std::vector<u8>> open_first_record(Seals& seals, const wire::Hello& hello, std::span<const u8> record) {
  if (record.size() != record_bytes(hello.extra_bytes)) return std::nullopt;
  const wire::RecordHead head = record_head(record.data());
  if (head.bytes == 0 || head.bytes != hello.extra_bytes) return std::nullopt;
  std::vector<u8> plain(record.begin() + sizeof head, record.end());
  if (!seals.to_host.open(head, plain.data(), &hello)) return std::nullopt;
  plain.resize(head.bytes);
  return plain;
}

// Locks, taken in this order: `coming_back` by whoever brings another connection; `sending` guards what goes out and
// all that makes a connection be another one; `opening` what has been opened. The last two are two, for a thread that
// waits in send(2) must not keep another from opening what has come.
struct SealedLink::State {
  State(Fd connection, Seals both, bool is_host, const wire::Hello& hello)
      : fd(std::move(connection)),
        number(fd.get()),
        role(hello.role),
        promised(std::min(hello.patience_s, wire::kMostPatience_s)),
        out(std::move(is_host ? both.from_host : both.to_host)),
        in(std::move(is_host ? both.to_host : both.from_host)),
        opened(is_host ? 1 : 0),
        source(number),
        incoming(kFirstIncomingBytes) {
    socklen_t bytes = sizeof deputy;
    getpeername(number, reinterpret_cast<sockaddr*>(&deputy), &bytes);
  }

  // A deputy that has closed first would hold its port for a minute (TIME_WAIT), and a guest that
  // forks in a loop would use up all that lead from home to this node. A reset frees it at once.
  ~State() {
    if (role != wire::Role::thread && role != wire::Role::ear) return;
    constexpr linger kReset{1, 0};
    if (pollfd end{fd.get(), POLLRDHUP, 0}; poll(&end, 1, 0) == 1 && end.revents == POLLRDHUP)
      setsockopt(fd.get(), SOL_SOCKET, SO_LINGER, &kReset, sizeof kReset);
  }

  sockaddr_storage deputy{};  // its end of the first connection
  Fd fd;                    // changed with both locks held
  std::atomic<int> number;  // of fd
  const wire::Role role;
  const std::chrono::seconds promised;
  std::atomic<std::chrono::seconds> patience{};
  std::atomic<bool> undecided = false;  // see await_decision
  std::atomic<bool> stands_still = false;

  std::mutex coming_back, sending, opening;
  std::condition_variable changed;
  std::atomic<u64> connection = 0;  // counts them
  std::atomic<u64> heard = 0;       // the one by which the last record came
  std::atomic<u32> resuming = 0;    // another one is about to replace it
  std::atomic<bool> over = false;

  Seal out;
  // A sender has taken this connection's error, which was no reset. A receiver cannot tell that.
  std::optional<u64> timed_out;
  u32 attempt = 0;        // of the deputy to come back, the last one
  KeptRecords kept;       // sealed records that the deputy may not have opened
  size_t kept_bytes = 0;  // in all of them
  u64 kept_first = 0;     // the number of the first
  std::atomic<u32> acknowledged = 0;

  Seal in;
  std::atomic<u64> opened;   // records; changed with `opening` held
  u64 seen = 0;              // connection that `incoming` comes from
  int source;                // and its descriptor
  std::vector<Fd> left;      // earlier connections, until who receives has noticed
  std::vector<u8> incoming;  // [taken, plain) is in plain, [raw, end) still sealed
  size_t taken = 0, plain = 0, raw = 0, end = 0;

  bool keeps() const { return patience.load().count() != 0; }
  void forget_acknowledged(u32 number);
  std::span<const u8> seal_and_keep(std::span<const u8> bytes);
  bool has_nonsense() const {
    return end - raw >= sizeof(wire::RecordHead) && record_head(incoming.data() + raw).bytes == 0;
  }
  std::span<u8> make_room();
  void await_relay(std::unique_lock<std::mutex>& lock, const auto& decided, bool was_reset);
  bool await_another(std::unique_lock<std::mutex>& lock, u64 than, bool was_reset);
  bool await_another(u64 than, bool was_reset) {
    std::unique_lock lock(sending);
    return await_another(lock, than, was_reset);
  }
};

// With `sending` held.
void SealedLink::State::forget_acknowledged(u32 number) {
  for (; !kept.empty() && static_cast<i32>(number - static_cast<u32>(kept_first)) > 0; ++kept_first) {
    kept_bytes -= kept.all().front().size();
    kept.drop_first();
  }
}

// With `sending` held. Returns the record.
std::span<const u8> SealedLink::State::seal_and_keep(std::span<const u8> bytes) {
  forget_acknowledged(acknowledged);
  // What is not kept cannot be sent again: a connection that breaks then is the end.
  if (!keeps() || kept_bytes > kMostKept) forget_acknowledged(static_cast<u32>(out.count()));
  if (kept.empty()) kept_first = out.count();
  std::vector<u8>& record = kept.add(record_bytes(bytes.size()));
  out.seal(bytes, &record, nullptr, opened);
  kept_bytes += record.size();
  return record;
}

// All plain bytes have been taken. The buffer grows when a record needs that, with room for the next one as well.
std::span<u8> SealedLink::State::make_room() {
  std::memmove(incoming.data(), incoming.data() + raw, end - raw);
  end -= raw;
  raw = taken = plain = 0;
  const size_t needed = end >= sizeof(wire::RecordHead) ? record_bytes(record_head(incoming.data()).bytes) : 0;
  if (needed > incoming.size()) incoming.resize(std::min(2 * needed, kIncomingBytes));
  return std::span(incoming).subspan(end);
}

// After a reset the deputy is soon given up, but only if it could have come back. TCP also ends a
// connection whose window stays closed. Its relay is busy then, perhaps in a file system that
// stalls, and notices nothing before that is over.
void SealedLink::State::await_relay(std::unique_lock<std::mutex>& lock, const auto& decided, bool was_reset) {
  using Clock = std::chrono::steady_clock;
  constexpr std::chrono::seconds kLookEvery{1};
  const std::chrono::seconds tries = patience;
  const bool is_busy = !was_reset && has_closed_window(number);
  const Clock::time_point began = Clock::now();
  for (auto absent_since = began, reachable_since = began; !changed.wait_for(lock, kLookEvery, decided);) {
    lock.unlock();
    const bool is_reachable = (was_reset || is_busy) && !stands_still && answers(deputy);
    lock.lock();
    const Clock::time_point now = Clock::now();
    if (stands_still || (is_busy && is_reachable)) absent_since = now;
    if (!was_reset || !is_reachable)
      reachable_since = now;
    else if (now - reachable_since >= std::min(tries, kAfterReset))
      return;
    if (now - absent_since >= tries + kKeepaliveTakes || now - began >= kLongestStop) return;
  }
}

// The connection `than` is broken. True: there is another one.
//
// A reset of one by which nothing came is no word of the deputy's node about the deputy: that has given the connection
// up because our answer did not reach it in time, and tries again.
bool SealedLink::State::await_another(std::unique_lock<std::mutex>& lock, u64 than, bool was_reset) {
  const auto decided = [&] { return over || connection != than || (!keeps() && resuming == 0); };
  if (undecided) {
    // If it has committed it comes back as soon as the network does; if not, nobody ever says so.
    const auto now = [] { return std::chrono::steady_clock::now(); };
    auto end = now() + patience.load() + kKeepaliveTakes;
    for (bool there = was_reset; !decided() && now() < end;) {
      if (there) end = std::min(end, now() + kAfterReset);
      changed.wait_until(lock, there ? end : now() + kNextLook, decided);
      if (there || decided()) continue;
      lock.unlock();
      there = answers(deputy);
      lock.lock();
    }
  } else if (role == wire::Role::ear) {
    await_relay(lock, decided, was_reset && heard == than && timed_out != than);
  } else {
    changed.wait(lock, decided);
  }
  if (connection == than) over = true;
  return !over;
}

bool SealedLink::machine_answers() const { return state_ && answers(state_->deputy); }

SealedLink::Trace SealedLink::trace() const {
  Trace trace;
  trace.state_ = state_;
  return trace;
}

SealedLink SealedLink::answer(Fd& fd, const Token& token, const wire::Hello& hello, std::vector<u8>* first,
                              milliseconds timeout) {
  if (hello.extra_bytes > wire::kMaxRecord) return {};
  std::vector<u8> record(record_bytes(hello.extra_bytes));
  constexpr size_t kHead = sizeof(wire::RecordHead);
  if (!read_exactly(fd.get(), record.data(), kHead, timeout) || record_head(record.data()).bytes != hello.extra_bytes ||
      !read_exactly(fd.get(), record.data() + kHead, record.size() - kHead, timeout))
    return {};
  return answer(fd, token, hello, record, first);
}

SealedLink SealedLink::answer(Fd& fd, const Token& token, const wire::Hello& hello, std::span<const u8> record,
                              std::vector<u8>* first) {
  auto seals = seals_of(token, hello, true);
  auto plain = seals ? open_first_record(*seals, hello, record) : std::nullopt;
  if (!plain) return {};
  *first = std::move(*plain);
  // Not in one piece with its counts: traces keep those for as long as the visit lasts.
  return SealedLink(std::shared_ptr<State>(new State(std::move(fd), std::move(*seals), true, hello)));
}

int SealedLink::get() const { return state_ ? state_->number.load() : -1; }

std::chrono::seconds SealedLink::longest_absence() const {
  const std::chrono::seconds tries = state_ ? state_->promised : std::chrono::seconds(0);
  return tries.count() == 0 ? tries : tries + kKeepaliveTakes;
}

void SealedLink::await_decision() {
  state_->undecided = true;
  state_->patience = state_->promised;
}

void SealedLink::persist() {
  state_->undecided = false;
  state_->patience = state_->promised;
}

void SealedLink::expect_nobody() {
  if (!state_) return;
  const std::lock_guard lock(state_->sending);
  state_->patience = std::chrono::seconds(0);
  state_->changed.notify_all();
}

void SealedLink::stand_still(bool still) {
  if (state_) state_->stands_still = still;
}

void SealedLink::end() {
  if (!state_) return;
  state_->over = true;
  {
    const std::lock_guard lock(state_->opening);
    shutdown(state_->number, SHUT_RDWR);  // who sends comes back, and frees that lock
  }
  const std::lock_guard lock(state_->sending);  // who waits has seen `over`, or is woken
  state_->changed.notify_all();
}

void SealedLink::reset_connection() {
  const std::lock_guard lock(state_->opening);
  const sockaddr none{};  // AF_UNSPEC: TCP says RST
  connect(state_->number, &none, sizeof none);
}

bool SealedLink::is_over() const {
  if (!state_ || state_->over) return true;
  const std::lock_guard lock(state_->opening);
  char next;
  const ssize_t got = recv(state_->number, &next, 1, MSG_PEEK | MSG_DONTWAIT);
  if (got == 0) return state_->resuming == 0 && !has_broken(state_->number);
  return got < 0 && errno != EAGAIN && errno != EINTR && !state_->keeps();
}

void SealedLink::Trace::refuse(SealedLink word) {
  const wire::Resumed answer{wire::kNoSuchLink};
  word.send(&answer, sizeof answer);
}

bool SealedLink::Trace::resume(SealedLink word, const wire::Resume& resume) const {
  const std::shared_ptr<State> state = state_.lock();
  if (!state || !state->keeps()) {
    refuse(std::move(word));
    return false;
  }
  State& s = *state;
  const std::lock_guard one(s.coming_back);
  if (resume.attempt <= s.attempt) return false;  // it has lain about, and the deputy has left it
  s.attempt = resume.attempt;
  ++s.resuming;
  {
    const std::lock_guard second(s.opening);
    shutdown(s.number, SHUT_RDWR);  // the deputy has left this connection: who is in it shall wait for the new one
  }
  const std::lock_guard lock(s.sending);
  const u64 sent = s.out.count();
  bool known = !s.over && resume.received <= sent;
  if (known) {
    s.forget_acknowledged(static_cast<u32>(resume.received));
    known = s.kept.empty() ? resume.received == sent : s.kept_first == resume.received;
  }
  if (!known) {
    s.over = true;
    --s.resuming;
    s.changed.notify_all();
    refuse(std::move(word));
    return false;
  }
  wire::Resumed resumed;
  {
    const std::lock_guard second(s.opening);
    resumed.received = s.opened;
    std::erase_if(s.left, [&](const Fd& fd) { return fd.get() != s.source; });  // nobody receives there any more
    s.left.push_back(std::exchange(s.fd, std::move(word.state_->fd)));
    s.number = s.fd.get();
    ++s.connection;
    --s.resuming;
  }
  // Should one of these fail, the new connection is broken, too: who uses it will notice, and the deputy comes again.
  word.state_->number = s.number.load();
  if (word.send(&resumed, sizeof resumed))
    for (const std::vector<u8>& record : s.kept.all())
      if (!send_plainly(s.number, record.data(), record.size())) break;
  s.changed.notify_all();
  return true;
}

bool SealedLink::send(const void* data, size_t bytes) {
  if (!state_) return false;
  State& s = *state_;
  std::unique_lock lock(s.sending);
  const u8* at = static_cast<const u8*>(data);
  while (bytes > 0) {
    if (s.over) return false;
    const size_t here = std::min<size_t>(bytes, wire::kMaxRecord);
    const std::span<const u8> record = s.seal_and_keep({at, here});
    const u64 connection = s.connection;
    const bool is_sent = send_plainly(s.number, record.data(), record.size());
    const bool was_reset = !is_sent && (errno == ECONNRESET || errno == EPIPE);
    if (!is_sent && !was_reset) s.timed_out = connection;
    // Another connection begins with all that is kept. Orders to the ear are given with locks held that all of a visit
    // needs: they go out with the new connection, and who receives on that link learns if there is none.
    if (!is_sent &&
        (s.undecided || !s.keeps() || (s.role != wire::Role::ear && !s.await_another(lock, connection, was_reset))))
      return false;
    at += here;
    bytes -= here;
  }
  return true;
}

// The next record, if it has come as a whole. What has been taken of the last one is over.
bool SealedLink::open_next() {
  State& s = *state_;
  const std::lock_guard lock(s.opening);
  if (s.seen != s.connection) {  // what had come and was not opened comes again
    s.seen = s.connection;
    s.source = s.number;
    s.left.clear();
    s.end = s.raw;
  }
  if (s.end - s.raw < sizeof(wire::RecordHead)) return false;
  const wire::RecordHead head = record_head(s.incoming.data() + s.raw);
  if (head.bytes == 0 || s.end - s.raw < record_bytes(head.bytes)) return false;
  u8* const data = s.incoming.data() + s.raw + sizeof head;
  if (!s.in.open(head, data)) {
    s.over = true;
    shutdown(s.fd.get(), SHUT_RDWR);
    s.raw = s.end = 0;
    return false;
  }
  ++s.opened;
  s.heard = s.seen;
  s.acknowledged = head.received;
  s.taken = s.raw + sizeof head;
  s.plain = s.taken + head.bytes;
  s.raw += record_bytes(head.bytes);
  return true;
}

bool SealedLink::fill(bool wait) {
  State& s = *state_;
  while (s.taken == s.plain) {
    if (open_next()) return true;
    if (has_failed()) return false;
    const std::span<u8> room = s.make_room();
    const ssize_t got = recv(s.source, room.data(), room.size(), wait ? 0 : MSG_DONTWAIT);
    if (got > 0) s.end += static_cast<size_t>(got);
    if (got > 0 || (got < 0 && errno == EINTR) || s.seen != s.connection) continue;
    if (got < 0 && errno == EAGAIN) return false;
    const bool was_reset = got < 0 ? errno == ECONNRESET : has_broken(s.source);
    if (got == 0 && !was_reset && s.resuming == 0 && s.seen == s.connection) {
      s.over = true;  // its orderly end
      return false;
    }
    if (!wait || !s.await_another(s.seen, was_reset)) return false;
  }
  return true;
}

size_t SealedLink::receive_some(void* data, size_t most) {
  if (!state_ || !fill(true)) return 0;
  State& s = *state_;
  const size_t here = std::min(most, s.plain - s.taken);
  std::memcpy(data, s.incoming.data() + s.taken, here);
  s.taken += here;
  return here;
}

bool SealedLink::receive(void* data, size_t bytes) {
  u8* at = static_cast<u8*>(data);
  while (bytes > 0) {
    const size_t got = receive_some(at, bytes);
    if (got == 0) return false;
    at += got;
    bytes -= got;
  }
  return true;
}

bool SealedLink::has_input() { return state_ && (state_->taken < state_->plain || open_next()); }

SealedLink::Inbox SealedLink::inbox() { return {state_->source, state_->make_room()}; }

void SealedLink::received(size_t bytes) { state_->end += bytes; }

int SealedLink::source() const { return state_->source; }

bool SealedLink::seal(std::span<const u8> plain, std::vector<u8>* records) {
  State& s = *state_;
  const std::unique_lock lock(s.sending, std::try_to_lock);
  if (!lock || s.over || s.seen != s.connection || plain.size() > wire::kMaxRecord) return false;
  const std::span<const u8> sealed = s.seal_and_keep(plain);
  records->insert(records->end(), sealed.begin(), sealed.end());
  return true;
}

std::span<const u8> SealedLink::buffered() {
  if (!has_input()) return {};
  return std::span(state_->incoming).subspan(state_->taken, state_->plain - state_->taken);
}

bool SealedLink::has_failed() const { return !state_ || state_->over || state_->has_nonsense(); }

bool SealedLink::peek(void* data, size_t bytes) {
  if (!state_ || !fill(false) || state_->plain - state_->taken < bytes) return false;
  std::memcpy(data, state_->incoming.data() + state_->taken, bytes);
  return true;
}

}  // namespace omig
