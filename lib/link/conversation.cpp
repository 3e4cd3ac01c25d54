// SPDX-License-Identifier: Apache-2.0
#include "lib/link/conversation.h"

#include <fcntl.h>
#include <openssl/err.h>
#include <poll.h>

#include <cerrno>
#include <cstring>
#include <stdexcept>

#include "lib/link/sealed.h"
#include "lib/link/socket_bio.h"

namespace omig {

namespace {

// Both have the same hash, which is what a pre-shared key belongs to. Without hardware for AES the other is faster.
constexpr const char *kAesFirst = "TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256",
                     *kChaChaFirst = "TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_GCM_SHA256";
constexpr const char* kKeyName = "omig ticket";
constexpr size_t kReadAhead = 64 << 10;
constexpr size_t kMostPerSend = 256 << 10;

struct Freed {
  void operator()(SSL_CTX* context) const { SSL_CTX_free(context); }
};
using Context = std::unique_ptr<SSL_CTX, Freed>;

// The session that a ticket's key stands for, as OpenSSL wants it.
SSL_SESSION* session_of(SSL* ssl) {
  const auto* ticket = static_cast<const Ticket*>(SSL_get_app_data(ssl));
  constexpr unsigned char kAes128Gcm[] = {0x13, 0x01};
  SSL_SESSION* const session = SSL_SESSION_new();
  if (session == nullptr || SSL_SESSION_set1_master_key(session, ticket->key.data(), ticket->key.size()) != 1 ||
      SSL_SESSION_set_cipher(session, SSL_CIPHER_find(ssl, kAes128Gcm)) != 1 ||
      SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) != 1) {
    SSL_SESSION_free(session);
    return nullptr;
  }
  return session;
}

int use_ticket(SSL* ssl, const EVP_MD*, const unsigned char** name, size_t* bytes, SSL_SESSION** session) {
  *session = session_of(ssl);
  *name = reinterpret_cast<const unsigned char*>(kKeyName);
  *bytes = std::strlen(kKeyName);
  return *session != nullptr;
}

int find_ticket(SSL* ssl, const unsigned char* name, size_t bytes, SSL_SESSION** session) {
  *session = nullptr;
  if (bytes != std::strlen(kKeyName) || std::memcmp(name, kKeyName, bytes) != 0) return 1;
  *session = session_of(ssl);
  return *session != nullptr;
}

Context make_ticket_context() {
  Context context(SSL_CTX_new(TLS_method()));
  const bool aes = best_cipher() == wire::Cipher::aes128_gcm;
  if (!context || SSL_CTX_set_min_proto_version(context.get(), TLS1_3_VERSION) != 1 ||
      SSL_CTX_set_ciphersuites(context.get(), aes ? kAesFirst : kChaChaFirst) != 1)
    throw std::runtime_error("OpenSSL: no TLS 1.3");
  SSL_CTX_set_num_tickets(context.get(), 0);
  SSL_CTX_set_session_cache_mode(context.get(), SSL_SESS_CACHE_OFF);
  SSL_CTX_set_psk_use_session_callback(context.get(), use_ticket);
  SSL_CTX_set_psk_find_session_callback(context.get(), find_ticket);
  return context;
}

// Making a context takes longer than a handshake. It is never freed, because other threads may use it during exit.
SSL_CTX* ticket_context() {
  static SSL_CTX* const context = make_ticket_context().release();
  return context;
}

// Lets OpenSSL's reads wait for as long as it exists.
class Charged {
 public:
  Charged(SocketBio& bio, Patience& patience) : bio_(bio) { bio_.charge(&patience); }
  ~Charged() { bio_.charge(nullptr); }
  Charged(const Charged&) = delete;
  Charged& operator=(const Charged&) = delete;

 private:
  SocketBio& bio_;
};

// Tells the other end why the connection fails, if that needs no waiting.
void send_alert(SocketBio& bio) {
  const int error = errno;
  Patience none(milliseconds(0));
  bio.flush(none);
  errno = error;
}

std::string last_error() {
  const unsigned long code = ERR_peek_last_error();
  if (const char* reason = code == 0 ? nullptr : ERR_reason_error_string(code); reason != nullptr) return reason;
  return errno == 0 ? "it closed the connection" : std::strerror(errno);
}

}  // namespace

struct Conversation::RingIo : SocketBio {
  using SocketBio::SocketBio;
};

Ticket Ticket::fresh() {
  Ticket made;
  fill_random(made.name.data(), made.name.size());
  fill_random(made.key.data(), made.key.size());
  return made;
}

nlohmann::json Ticket::to_json() const {
  return {{"name", hex_encode(name.data(), name.size())}, {"key", hex_encode(key.data(), key.size())}};
}

std::optional<Ticket> Ticket::from_json(const nlohmann::json& json) {
  Ticket read;
  if (!json.is_object()) return std::nullopt;
  const auto name = json.find("name"), key = json.find("key");
  if (name == json.end() || !name->is_string() || key == json.end() || !key->is_string() ||
      !hex_decode(name->get_ref<const std::string&>(), read.name.data(), read.name.size()) ||
      !hex_decode(key->get_ref<const std::string&>(), read.key.data(), read.key.size()))
    return std::nullopt;
  return read;
}

// True: ask again. OpenSSL has said why it could not do what it was asked for.
bool Conversation::wait(int result, Patience& patience) {
  switch (SSL_get_error(ssl_.get(), result)) {
    case SSL_ERROR_WANT_READ: errno = ETIMEDOUT; return !patience.over();  // The BIO has waited for one slice.
    case SSL_ERROR_ZERO_RETURN: errno = 0; return false;
    case SSL_ERROR_SSL:
      // The other end is gone without a farewell: it crashed, or was killed.
      errno = ERR_GET_REASON(ERR_peek_last_error()) == SSL_R_UNEXPECTED_EOF_WHILE_READING ? 0 : EPROTO;
      send_alert(*ring_io_);
      return false;
    default: return false;  // errno says it
  }
}

Conversation Conversation::over(Fd fd, const How& how, std::string* error) {
  if (!fd) return {};
  Conversation made;
  fcntl(fd.get(), F_SETFL, fcntl(fd.get(), F_GETFL) | O_NONBLOCK);
  made.ssl_.reset(SSL_new(how.context));
  made.fd_ = std::move(fd);
  SSL* const ssl = made.ssl_.get();
  const auto io = made.ring_io_ = std::make_shared<RingIo>(made.fd_.get());
  BIO* const bio = ssl != nullptr ? io->make_bio() : nullptr;
  if (bio == nullptr) throw std::runtime_error("OpenSSL: out of memory");
  SSL_set_bio(ssl, bio, bio);
  SSL_set_default_read_buffer_len(ssl, kReadAhead);
  SSL_set_read_ahead(ssl, 1);
  SSL_set_app_data(ssl, const_cast<Ticket*>(how.ticket));
  Patience patience(how.timeout);
  const Charged charged(*io, patience);
  for (;;) {
    ERR_clear_error();
    const int result = how.calls ? SSL_connect(ssl) : SSL_accept(ssl);
    if (result == 1 && io->flush(patience)) break;
    if (result != 1 && made.wait(result, patience)) continue;
    *error = "no TLS handshake: " + last_error();
    return {};
  }
  SSL_set_app_data(ssl, nullptr);  // it was needed for the handshake only
  return made;
}

Conversation Conversation::call(const Endpoint& to, const Ticket& ticket, milliseconds timeout, std::string* error,
                                std::optional<milliseconds> handshake_timeout) {
  Fd fd = connect_tcp(to, timeout, error);
  TicketHello hello;
  hello.name = ticket.name;
  if (!fd) return {};
  if (!write_all(fd.get(), &hello, sizeof hello, timeout)) {
    *error = to.text() + ": " + last_error();
    return {};
  }
  return over(std::move(fd), {ticket_context(), true, &ticket, handshake_timeout.value_or(timeout)}, error);
}

Conversation Conversation::answer(Fd fd, const Ticket& ticket, milliseconds timeout, std::string* error) {
  return over(std::move(fd), {ticket_context(), false, &ticket, timeout}, error);
}

void Conversation::prepare_for_tickets() { ticket_context(); }

Conversation Conversation::call(const Endpoint& to, const Identity& identity, milliseconds timeout,
                                std::string* error) {
  const Context context(member_context(identity));
  return over(connect_tcp(to, timeout, error), {context.get(), true, nullptr, timeout}, error);
}

Conversation Conversation::answer(Fd fd, const Identity& identity, milliseconds timeout, std::string* error) {
  const Context context(member_context(identity));
  SSL_CTX_set_verify(context.get(), SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nullptr);
  return over(std::move(fd), {context.get(), false, nullptr, timeout}, error);
}

Token Conversation::link_token(u64 earlier_moves) const {
  constexpr std::string_view kLabel = "EXPERIMENTAL omig link token";  // so begin private ones: RFC 5705, 4
  Token token;
  if (SSL_export_keying_material(ssl_.get(), token.data(), token.size(), kLabel.data(), kLabel.size(),
                                 reinterpret_cast<const u8*>(&earlier_moves), sizeof earlier_moves,
                                 earlier_moves != 0 ? 1 : 0) != 1)
    throw std::runtime_error("OpenSSL: no keys from the session: " + last_error());
  return token;
}

void Conversation::use_ring(std::shared_ptr<Ring> ring) {
  if (valid()) ring_io_->use_ring(std::move(ring));
}

size_t Conversation::read_part(void* data, size_t bytes, Patience& patience) {
  if (!valid()) return 0;
  const Charged charged(*ring_io_, patience);
  for (;;) {
    ERR_clear_error();
    size_t got = 0;
    const int result = SSL_read_ex(ssl_.get(), data, bytes, &got);
    bytes_read_ += got;
    if (result == 1) return got;
    if (!wait(result, patience)) return 0;
  }
}

bool Conversation::read_until(void* data, size_t bytes, Patience& patience) {
  u8* at = static_cast<u8*>(data);
  while (bytes > 0) {
    const size_t got = read_part(at, bytes, patience);
    if (got == 0) return false;
    at += got;
    bytes -= got;
  }
  return true;
}

size_t Conversation::read_some(void* data, size_t bytes, milliseconds timeout) {
  Patience patience(timeout);
  return read_part(data, bytes, patience);
}

bool Conversation::read(void* data, size_t bytes, milliseconds timeout) {
  Patience patience(timeout);
  return read_until(data, bytes, patience);
}

bool Conversation::write(const void* data, size_t bytes, milliseconds timeout) {
  if (!valid()) return false;
  Patience patience(timeout);
  const u8* at = static_cast<const u8*>(data);
  while (bytes > 0) {
    ERR_clear_error();
    size_t put = 0;
    // The BIO takes all that it is given, so a failure is final.
    if (SSL_write_ex(ssl_.get(), at, std::min(bytes, kMostPerSend), &put) != 1) {
      errno = EPROTO;
      return false;
    }
    if (!ring_io_->flush(patience)) return false;
    at += put;
    bytes -= put;
  }
  return true;
}

bool Conversation::has_peer_closed() const {
  pollfd end{fd(), POLLRDHUP, 0};
  return poll(&end, 1, 0) > 0;
}

bool Conversation::write_later(const void* data, size_t bytes) {
  size_t put = 0;
  return valid() && SSL_write_ex(ssl_.get(), data, bytes, &put) == 1 && put == bytes;
}

bool Conversation::send(const nlohmann::json& message, milliseconds timeout) {
  const std::string frame = frame_json(message);
  if (!frame.empty()) return write(frame.data(), frame.size(), timeout);
  errno = EMSGSIZE;
  return false;
}

std::optional<nlohmann::json> Conversation::receive(size_t max_bytes, milliseconds timeout) {
  Patience patience(timeout);
  return message_from([&](void* data, size_t bytes) { return read_until(data, bytes, patience); }, max_bytes);
}

}  // namespace omig
