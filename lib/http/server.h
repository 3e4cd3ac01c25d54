// SPDX-License-Identifier: Apache-2.0
// A small HTTP/1.1 server on Boost.Beast, with or without TLS, for `omctl web` and homed's /metrics. Requests are
// bounded in size, number and time. Beast is slow to compile, so nothing of it shows in this header.
#pragma once

#include <chrono>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "lib/base/error.h"
#include "lib/base/types.h"

namespace boost::asio {
class io_context;
}

namespace omig::http {

struct Address {
  std::string ip;  // IPv4, or IPv6 without brackets.
  u16 port = 0;

  // Reads "A.B.C.D", "[IPV6]" or "localhost", each with an optional ":PORT".
  static std::optional<Address> parse(std::string_view text, u16 default_port);
  bool is_loopback() const;
  bool is_wildcard() const { return ip == "0.0.0.0" || ip == "::"; }
  std::string host() const;  // As it stands in a URL.
  std::string text() const { return host() + ":" + std::to_string(port); }
};

using Headers = std::map<std::string, std::string>;

struct Request {
  std::string method;  // HEAD arrives as GET.
  std::string path;    // Without the query.
  Headers headers;     // The names are in lower case, and repeated fields are joined with commas.
  std::string body;
  Address local;  // Where the client has connected to.

  std::string header(const std::string& name) const { return headers.contains(name) ? headers.at(name) : ""; }
};

struct Response {
  unsigned status = 200;
  std::string content_type = "text/plain; charset=utf-8";
  std::string body;
  Headers headers;
};

// Returns a response whose body is one line of plain text.
inline Response plain(unsigned status, const std::string& line) { return {.status = status, .body = line + "\n"}; }

// It may be called later and from any thread, but only once.
using Respond = std::function<void(Response)>;
using Handler = std::function<void(const Request&, const Respond&)>;

struct Options {
  Address address;
  std::string certificate_file, key_file;  // With these the server speaks only TLS.
  Headers headers;                         // They are added to every response.
  size_t max_header_bytes = 16 << 10;
  size_t max_body_bytes = 4 << 10;
  // One more connection displaces the one that has waited longest for a request.
  size_t max_connections = 64;
  std::chrono::milliseconds transfer_timeout{10'000};  // For receiving a request, and for sending a response.
  std::chrono::milliseconds handler_timeout{10'000};
  std::chrono::milliseconds pause{2};  // Between two accepted connections, and between two requests of one.
};

class Server {
 public:
  // The handler runs on the thread of `io`, which must outlive the server.
  static Expected<std::unique_ptr<Server>> listen(boost::asio::io_context& io, Options options, Handler handler);

  struct State;
  explicit Server(std::shared_ptr<State> state) : state_(std::move(state)) {}
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;
  // Closes the listener and all connections.
  ~Server();

  // The port is the kernel's choice if the options gave 0.
  const Address& address() const;
  bool has_certificate_expired() const;

 private:
  std::shared_ptr<State> state_;
};

}  // namespace omig::http
