// SPDX-License-Identifier: Apache-2.0
// Beast parses and serialises buffers here and never sees a stream, so its templates are instantiated once for both
// plain and encrypted connections.
#include "lib/http/server.h"

#include <algorithm>
#include <array>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/ssl.hpp>
#include <boost/asio/steady_timer.hpp>
#include <boost/asio/write.hpp>
#include <boost/beast/http/empty_body.hpp>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>
#include <boost/beast/http/write.hpp>
#include <cctype>
#include <charconv>
#include <cstring>
#include <list>
#include <sstream>
#include <utility>

#include "lib/os/error_text.h"

namespace omig::http {

namespace asio = boost::asio;
namespace beast = boost::beast::http;
using asio::ip::tcp;
using boost::system::error_code;
using Clock = std::chrono::steady_clock;

class Connection;

struct Server::State {
  State(asio::io_context& io, Options given, Handler function)
      : options(std::move(given)), handler(std::move(function)), acceptor(io), timer(io) {}

  Options options;
  Handler handler;
  tcp::acceptor acceptor;
  asio::steady_timer timer;
  std::optional<asio::ssl::context> tls;
  std::list<std::weak_ptr<Connection>> connections;
};

namespace {

Address address_of(const tcp::endpoint& endpoint) {
  asio::ip::address ip = endpoint.address();
  if (ip.is_v6() && ip.to_v6().is_v4_mapped()) ip = asio::ip::make_address_v4(asio::ip::v4_mapped, ip.to_v6());
  return {ip.to_string(), endpoint.port()};
}

}  // namespace

// It lives as long as one of its operations is pending. While the handler works, that is the wait for the deadline.
class Connection : public std::enable_shared_from_this<Connection> {
 public:
  Connection(std::shared_ptr<Server::State> server, tcp::socket socket)
      : server_(std::move(server)), socket_(std::move(socket)), timer_(socket_.get_executor()) {}

  void start() {
    error_code ignored;
    socket_.set_option(tcp::no_delay(true), ignored);
    if (!server_->tls) return await_request();
    tls_.emplace(socket_, *server_->tls);
    after(options().transfer_timeout, &Connection::close);
    tls_->async_handshake(asio::ssl::stream_base::server, [self = shared_from_this()](const error_code& error) {
      if (error) return self->close();
      self->await_request();
    });
  }

  void close() {
    error_code ignored;
    socket_.close(ignored);
    ++timer_generation_;
    timer_.cancel();
  }

  bool is_open() const { return socket_.is_open(); }
  // Returns since when it has waited for a request, or the end of time while it serves one.
  Clock::time_point idle_since() const { return idle_since_; }

 private:
  using Completion = std::function<void(const error_code&, size_t)>;

  const Options& options() const { return server_->options; }

  // Replaces whatever the timer was to do.
  void after(std::chrono::milliseconds time, void (Connection::*action)()) {
    timer_.expires_after(time);
    timer_.async_wait([self = shared_from_this(), action, generation = ++timer_generation_](const error_code&) {
      if (generation == self->timer_generation_) (*self.*action)();
    });
  }

  void await_request() {
    if (!is_open()) return;
    parser_.emplace();
    parser_->eager(true);
    parser_->header_limit(static_cast<u32>(options().max_header_bytes));
    parser_->body_limit(options().max_body_bytes);
    request_bytes_ = input_.size();
    is_head_ = false;
    after(options().transfer_timeout, &Connection::close);
    parse();
  }

  void receive() {
    Completion done = [self = shared_from_this()](const error_code& error, size_t bytes) {
      if (error || !self->is_open()) return self->close();
      self->input_.append(self->block_.data(), bytes);
      self->request_bytes_ += bytes;
      self->parse();
    };
    if (tls_)
      tls_->async_read_some(asio::buffer(block_), std::move(done));
    else
      socket_.async_read_some(asio::buffer(block_), std::move(done));
  }

  void parse() {
    error_code error;
    while (!input_.empty() && !error && !parser_->is_done()) input_.erase(0, parser_->put(asio::buffer(input_), error));
    if (error == beast::error::header_limit)
      return refuse(431,
                    "The request's header has more than " + std::to_string(options().max_header_bytes) + " bytes.");
    if (!error && parser_->is_done()) return dispatch();
    // Beast's limits do not count the framing of a chunked body.
    if (error == beast::error::body_limit || request_bytes_ > 2 * options().max_header_bytes + options().max_body_bytes)
      return refuse(413, "The request's body has more than " + std::to_string(options().max_body_bytes) + " bytes.");
    if (error && error != beast::error::need_more) return refuse(400, "The request is not valid HTTP/1.1.");
    receive();
  }

  void dispatch() {
    beast::request<beast::string_body> message = parser_->release();
    is_head_ = message.method() == beast::verb::head;
    keep_alive_ = message.keep_alive();
    Request request;
    request.method = is_head_ ? "GET" : std::string(message.method_string());
    request.path = std::string(message.target().substr(0, message.target().find('?')));
    request.body = std::move(message.body());
    for (const auto& field : message) {
      std::string name(field.name_string());
      for (char& c : name) c = static_cast<char>(std::tolower(static_cast<unsigned char>(c)));
      const auto [it, is_new] = request.headers.emplace(std::move(name), field.value());
      if (!is_new) it->second += ", " + std::string(field.value());
    }
    error_code ignored;
    request.local = address_of(socket_.local_endpoint(ignored));
    idle_since_ = Clock::time_point::max();
    is_handling_ = true;
    after(options().handler_timeout, &Connection::give_up);
    server_->handler(request, [weak = weak_from_this(), executor = socket_.get_executor()](Response response) {
      asio::post(executor, [weak, response = std::move(response)] {
        if (const auto self = weak.lock(); self && self->is_handling_) self->send(response);
      });
    });
  }

  void give_up() { refuse(504, "The request takes too long. What it has begun goes on."); }

  void refuse(unsigned status, const std::string& line) {
    keep_alive_ = false;
    send(plain(status, line));
  }

  void send(const Response& response) {
    is_handling_ = false;
    if (!is_open()) return;
    beast::response<beast::empty_body> head;
    head.result(response.status);
    head.keep_alive(keep_alive_);
    head.content_length(response.body.size());
    head.set(beast::field::content_type, response.content_type);
    for (const Headers* headers : {&options().headers, &response.headers})
      for (const auto& [name, value] : *headers) head.set(name, value);
    std::ostringstream text;
    text << head.base();
    output_ = text.str() + (is_head_ ? "" : response.body);
    after(options().transfer_timeout, &Connection::close);
    Completion done = [self = shared_from_this()](const error_code& error, size_t) {
      if (error || !self->is_open()) return self->close();
      self->finish_response();
    };
    if (tls_)
      asio::async_write(*tls_, asio::buffer(output_), std::move(done));
    else
      asio::async_write(socket_, asio::buffer(output_), std::move(done));
  }

  void finish_response() {
    output_ = std::string();
    idle_since_ = Clock::now();
    if (keep_alive_) return after(options().pause, &Connection::await_request);
    error_code ignored;
    socket_.shutdown(tcp::socket::shutdown_send, ignored);
    after(std::chrono::seconds(1), &Connection::close);
    discard_input();
  }

  // Closing a socket with unread input resets the connection, and the client would not see why it was refused.
  void discard_input() {
    Completion done = [self = shared_from_this()](const error_code& error, size_t bytes) {
      constexpr size_t kMaxDiscardedBytes = 16 << 20;
      self->request_bytes_ += bytes;
      if (error || self->request_bytes_ > kMaxDiscardedBytes) return self->close();
      self->discard_input();
    };
    socket_.async_read_some(asio::buffer(block_), std::move(done));
  }

  std::shared_ptr<Server::State> server_;
  tcp::socket socket_;
  std::optional<asio::ssl::stream<tcp::socket&>> tls_;
  asio::steady_timer timer_;
  u64 timer_generation_ = 0;
  std::optional<beast::request_parser<beast::string_body>> parser_;
  std::array<char, 4096> block_{};
  std::string input_, output_;
  size_t request_bytes_ = 0;
  Clock::time_point idle_since_ = Clock::now();
  bool is_head_ = false, keep_alive_ = false, is_handling_ = false;
};

namespace {

// A real client sends its request at once, so a crowd of silent connections cannot keep it out.
bool make_room(Server::State& server) {
  server.connections.remove_if([](const auto& weak) { return weak.expired() || !weak.lock()->is_open(); });
  if (server.connections.size() < server.options.max_connections) return true;
  const auto idle_since = [](const auto& weak) { return weak.lock()->idle_since(); };
  const std::shared_ptr<Connection> oldest = std::ranges::min_element(server.connections, {}, idle_since)->lock();
  if (oldest->idle_since() == Clock::time_point::max()) return false;
  oldest->close();
  return true;
}

void accept_next(const std::shared_ptr<Server::State>& server) {
  server->acceptor.async_accept([server](const error_code& error, tcp::socket socket) {
    constexpr std::chrono::milliseconds kAfterError{100};  // Without descriptors, waiting helps and spinning does not.
    if (!server->acceptor.is_open()) return;
    if (!error && make_room(*server)) {
      const auto connection = std::make_shared<Connection>(server, std::move(socket));
      server->connections.push_back(connection);
      connection->start();
    }
    server->timer.expires_after(error ? kAfterError : server->options.pause);
    server->timer.async_wait([server](const error_code&) { accept_next(server); });
  });
}

Expected<> load_keys(asio::ssl::context& tls, const Options& options) {
  for (const std::string& file : {options.certificate_file, options.key_file})
    if (access(file.c_str(), R_OK) != 0) return failure("cannot read " + file + ": " + error_text());
  SSL_CTX_set_min_proto_version(tls.native_handle(), TLS1_2_VERSION);
  error_code error;
  tls.use_certificate_chain_file(options.certificate_file, error);
  if (error)
    return failure(options.certificate_file + " holds no usable certificate in PEM format: " + error.message());
  tls.use_private_key_file(options.key_file, asio::ssl::context::pem, error);
  if (error || SSL_CTX_check_private_key(tls.native_handle()) != 1)
    return failure(options.key_file + " does not hold the key of " + options.certificate_file + " in PEM format" +
                   (error ? ": " + error.message() : ""));
  return {};
}

}  // namespace

std::optional<Address> Address::parse(std::string_view text, u16 default_port) {
  u16 port = default_port;
  if (const size_t colon = text.rfind(':'); colon != std::string_view::npos && !text.ends_with(']')) {
    const char* const end = text.data() + text.size();
    const auto [next, error] = std::from_chars(text.data() + colon + 1, end, port);
    if (error != std::errc() || next != end) return std::nullopt;
    text = text.substr(0, colon);
  }
  if (text == "localhost") text = "127.0.0.1";
  if (text.contains('\0')) return std::nullopt;
  const bool has_brackets = text.starts_with('[') && text.ends_with(']');
  error_code error;
  const auto ip = asio::ip::make_address(std::string(has_brackets ? text.substr(1, text.size() - 2) : text), error);
  if (error || ip.is_v6() != has_brackets) return std::nullopt;
  return Address{ip.to_string(), port};
}

bool Address::is_loopback() const {
  error_code error;
  return asio::ip::make_address(ip, error).is_loopback();
}

std::string Address::host() const { return ip.contains(':') ? "[" + ip + "]" : ip; }

Expected<std::unique_ptr<Server>> Server::listen(asio::io_context& io, Options options, Handler handler) {
  const auto state = std::make_shared<State>(io, std::move(options), std::move(handler));
  if (!state->options.certificate_file.empty()) {
    const Expected<> loaded = load_keys(state->tls.emplace(asio::ssl::context::tls_server), state->options);
    if (!loaded) return failure(loaded.error());
  }
  Address& address = state->options.address;
  error_code error;
  const tcp::endpoint endpoint(asio::ip::make_address(address.ip, error), address.port);
  if (!error) state->acceptor.open(endpoint.protocol(), error);
  if (!error) state->acceptor.set_option(tcp::acceptor::reuse_address(true), error);
  if (!error) state->acceptor.bind(endpoint, error);
  if (!error) state->acceptor.listen(asio::socket_base::max_listen_connections, error);
  if (error)
    return failure(error == asio::error::address_in_use ? ErrorCode::busy : ErrorCode::failed,
                   "cannot listen on " + address.text() + ": " + error.message());
  address.port = state->acceptor.local_endpoint(error).port();
  accept_next(state);
  return std::make_unique<Server>(state);
}

Server::~Server() {
  error_code ignored;
  state_->acceptor.close(ignored);
  for (const auto& weak : state_->connections)
    if (const auto connection = weak.lock()) connection->close();
}

const Address& Server::address() const { return state_->options.address; }

bool Server::has_certificate_expired() const {
  const X509* const certificate = state_->tls ? SSL_CTX_get0_certificate(state_->tls->native_handle()) : nullptr;
  return certificate != nullptr && ASN1_TIME_cmp_time_t(X509_get0_notAfter(certificate), std::time(nullptr)) <= 0;
}

}  // namespace omig::http
