// SPDX-License-Identifier: Apache-2.0
// What a client sends to the server of `omctl web` and of /metrics, on a real connection over loopback. The first byte
// is the size of the pieces in which the rest arrives.
#include <netinet/in.h>
#include <netinet/tcp.h>

#include <array>
#include <boost/asio/io_context.hpp>

#include "lib/http/server.h"
#include "tests/fuzz/fuzz.h"

namespace {

using namespace omig;

const fuzz::Goals goals{"200", "400", "413", "431", "body", "chunked body", "second request"};
constexpr size_t kHeaderBytes = 256, kBodyBytes = 64, kMostInput = 4096;

void check_request(const http::Request& request) {
  const auto is_one_line = [](const std::string& text) { return text.find_first_of("\r\n") == std::string::npos; };
  CLAIM(!request.method.empty() && request.method != "HEAD");
  CLAIM(is_one_line(request.path) && !request.path.contains('?'));
  CLAIM(request.body.size() <= kBodyBytes);
  for (const auto& [name, value] : request.headers) {
    CLAIM(is_one_line(name) && is_one_line(value));
    CLAIM(std::ranges::none_of(name, [](char c) { return c >= 'A' && c <= 'Z'; }));
  }
  goals.reached(request.header("transfer-encoding") == "chunked" ? "chunked body" : "body", !request.body.empty());
}

class Exchange {
 public:
  Exchange() {
    const http::Options options{.address = {"127.0.0.1", 0},
                                .max_header_bytes = kHeaderBytes,
                                .max_body_bytes = kBodyBytes,
                                .pause = milliseconds(0)};
    const auto handle = [this](const http::Request& request, const http::Respond& respond) {
      check_request(request);
      goals.reached("second request", ++handled_ > 1);
      respond({});
    };
    server_ = http::Server::listen(io_, options, handle).value();
  }

  // Returns all that the server says until it closes the connection.
  std::string run(std::span<const u8> input, size_t piece) {
    handled_ = 0;
    const Fd client = connect_to_server();
    for (size_t at = 0; at < input.size(); at += piece) {
      send(client.get(), &input[at], std::min(piece, input.size() - at), MSG_NOSIGNAL);
      io_.poll();
    }
    shutdown(client.get(), SHUT_WR);
    std::string output;
    for (std::array<char, 4096> block{};; io_.poll()) {
      const ssize_t got = recv(client.get(), block.data(), block.size(), MSG_DONTWAIT);
      if (got == 0 || (got < 0 && errno != EAGAIN)) return output;
      if (got > 0) output.append(block.data(), static_cast<size_t>(got));
    }
  }
  size_t handled() const { return handled_; }

 private:
  Fd connect_to_server() const {
    Fd client(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
    const int on = 1;
    setsockopt(client.get(), IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    const sockaddr_in address{AF_INET, htons(server_->address().port), {htonl(INADDR_LOOPBACK)}, {}};
    // libFuzzer's timer interrupts calls.
    while (connect(client.get(), reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0)
      CLAIM(errno == EINTR);
    return client;
  }

  boost::asio::io_context io_;
  std::unique_ptr<http::Server> server_;
  size_t handled_ = 0;
};

}  // namespace

// Each request that reaches the handler is answered once, and nothing but its reason follows a refusal.
int LLVMFuzzerTestOneInput(const u8* data, size_t bytes) {
  static Exchange exchange;
  fuzz::Bytes input(data, std::min(bytes, kMostInput));
  const u8 piece = input.take<u8>();
  const std::string output = exchange.run(input.rest(), piece == 0 ? kMostInput : piece);
  size_t answered = 0;
  for (std::string_view rest = output; !rest.empty(); ++answered) {
    constexpr std::string_view kVersion = "HTTP/1.1 ", kEndOfHead = "\r\n\r\n";
    CLAIM(rest.starts_with(kVersion) && rest.contains(kEndOfHead));
    const std::string_view status = rest.substr(kVersion.size(), 3);
    rest.remove_prefix(rest.find(kEndOfHead) + kEndOfHead.size());
    goals.reached(status);
    if (status == "200") continue;
    CLAIM(status == "400" || status == "413" || status == "431");
    CLAIM(rest.ends_with('\n') && std::ranges::count(rest, '\n') == 1);
    break;
  }
  CLAIM(answered == exchange.handled());
  return 0;
}
