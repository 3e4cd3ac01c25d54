// SPDX-License-Identifier: Apache-2.0
#include "homed/api/control_socket.h"

#include <utility>

#include "homed/process/bars.h"

namespace omig::api {

namespace {

constexpr size_t kMaxUserLine = 64 << 10;
constexpr size_t kMaxAdministratorLine = 2 << 20;  // A whole map must fit.
constexpr milliseconds kIdleTimeout{30'000};
constexpr long kMaxConnectionsPerUser = 1'000;  // Each one costs a descriptor.
constexpr i64 kExpensive_ms = 100;
constexpr size_t kAnswerBytesPerMs = 16 << 10;

std::string as_line(const Json& message) { return message.dump(-1, ' ', false, Json::error_handler_t::replace) + "\n"; }

// `buffer` keeps what has arrived behind the line. Returns nothing if the client hangs up, stays silent, or sends a
// line that is too long.
awaitable<std::optional<std::string>> read_line(asio::local::stream_protocol::socket& socket, std::string& buffer,
                                                size_t max_bytes) {
  const net::Deadline deadline(socket, kIdleTimeout);
  const auto [code, bytes] =
      co_await asio::async_read_until(socket, asio::dynamic_buffer(buffer, max_bytes), '\n', kCompletion);
  if (code) co_return std::nullopt;
  const size_t end = buffer.find('\n');
  std::string line = buffer.substr(0, end);
  buffer.erase(0, end + 1);
  co_return line;
}

}  // namespace

void ControlSocket::start() {
  file_.emplace(d_.config.state_dir, "homed.sock", [this](const std::string& address) {
    acceptor_.open();
    acceptor_.bind(address);
    acceptor_.listen();
  });
  spawn(d_, "control socket", accept_clients());
}

awaitable<void> ControlSocket::accept_clients() {
  for (;;) {
    auto [code, socket] = co_await acceptor_.async_accept(kCompletion);
    if (code == asio::error::operation_aborted) co_return;
    if (!code) {
      spawn(d_, "serving a client", serve(std::move(socket)));
      continue;
    }
    log("cannot accept a client: {}", code.message());
    asio::steady_timer timer(d_.io);
    co_await net::pause(timer, milliseconds(100));
  }
}

awaitable<void> ControlSocket::serve(Protocol::socket socket) {
  const auto asker = asker_on(socket.native_handle());
  if (!asker) co_return;
  const bool administers = may_administer(asker->uid);
  const uid_t user = administers ? asker->uid : answerable_user(asker->pid, asker->uid);
  const auto connection = connections_.try_emplace(user, std::make_shared<char>()).first->second;
  if (connection.use_count() > kMaxConnectionsPerUser && !administers) co_return;

  Request request;
  request.asker = *asker;
  request.send_interim = [&socket](const Json& message) {
    return net::write_all(socket, as_line(message), kPeerTimeout);
  };
  std::string buffer;
  asio::steady_timer timer(d_.io);
  for (;;) {
    const auto line = co_await read_line(socket, buffer, administers ? kMaxAdministratorLine : kMaxUserLine);
    if (!line) co_return;
    request.body = json_from(*line);
    const i64 cost_ms = table_.cost_ms(request.body);
    Turns& budget = cost_ms >= kExpensive_ms ? expensive_requests_ : cheap_requests_;
    if (!administers) co_await net::pause(timer, milliseconds(budget.take(user, cost_ms, now_ms())));
    before_request_();
    const Json answer = co_await table_.call(request);
    const std::string text = as_line(answer);
    budget.take(user, static_cast<i64>(text.size() / kAnswerBytesPerMs), now_ms());
    if (!co_await net::write_all(socket, text, kPeerTimeout)) co_return;
  }
}

}  // namespace omig::api
