// SPDX-License-Identifier: Apache-2.0
// Asio with deadlines: whole messages on stream sockets, as coroutines. False or nothing: the socket is of no more use.
#pragma once

#include <boost/asio.hpp>
#include <boost/asio/experimental/awaitable_operators.hpp>
#include <chrono>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <utility>

#include "lib/base/error.h"
#include "lib/base/fields.h"
#include "lib/link/peer.h"

namespace omig {

namespace asio = boost::asio;
using asio::awaitable;
using boost::system::error_code;
using tcp = asio::ip::tcp;
using Json = nlohmann::json;

inline constexpr auto kCompletion = asio::as_tuple(asio::use_awaitable);

inline i64 now_ms() {
  return std::chrono::duration_cast<milliseconds>(std::chrono::steady_clock::now().time_since_epoch()).count();
}

namespace net {

// Unless it is destroyed in time, it shuts a socket down, which ends all operations on that. Racing each operation
// against a timer would cost more than the operation.
class Deadline {
 public:
  template <class Socket>
  Deadline(Socket& socket, milliseconds timeout) : timer_(socket.get_executor(), timeout) {
    timer_.async_wait([&socket, exists = std::weak_ptr(exists_)](error_code) {
      if (!exists.expired()) shutdown(socket.lowest_layer().native_handle(), SHUT_RDWR);
    });
  }

 private:
  const std::shared_ptr<bool> exists_ = std::make_shared<bool>();
  asio::steady_timer timer_;
};

template <class Socket>
awaitable<bool> read_exactly(Socket& socket, void* data, size_t bytes, milliseconds timeout) {
  const Deadline deadline(socket, timeout);
  const auto [code, done] = co_await asio::async_read(socket, asio::buffer(data, bytes), kCompletion);
  co_return !code;
}

template <class Socket>
awaitable<bool> write_all(Socket& socket, std::string text, milliseconds timeout) {
  const Deadline deadline(socket, timeout);
  const auto [code, done] = co_await asio::async_write(socket, asio::buffer(text), kCompletion);
  co_return !code;
}

template <class Socket>
awaitable<std::optional<Json>> recv_json(Socket& socket, milliseconds timeout) {
  u32 length = 0;
  if (!co_await read_exactly(socket, &length, sizeof(length), timeout)) co_return std::nullopt;
  if (length == 0 || length > kMaxMessageBytes) co_return std::nullopt;
  std::string text(length, '\0');
  if (!co_await read_exactly(socket, text.data(), text.size(), timeout)) co_return std::nullopt;
  Json message = json_from(text);
  if (message.is_discarded() || !message.is_object()) co_return std::nullopt;
  co_return message;
}

template <class Socket>
awaitable<bool> send_json(Socket& socket, const Json& message, milliseconds timeout = kPeerTimeout) {
  std::string frame = frame_json(message);
  if (frame.empty()) co_return false;
  co_return co_await write_all(socket, std::move(frame), timeout);
}

// Pauses; ends early when the timer is cancelled.
inline awaitable<void> pause(asio::steady_timer& timer, milliseconds time) {
  timer.expires_after(time);
  co_await timer.async_wait(kCompletion);
}

awaitable<bool> connect(tcp::socket& socket, const Endpoint& to, milliseconds timeout);
// Like read_exactly, but cheaper for bytes that have usually come already.
awaitable<bool> read_soon(tcp::socket& socket, void* data, size_t bytes, milliseconds timeout);
// The first byte that comes, which stays to be read.
awaitable<std::optional<u8>> peek(tcp::socket& socket, milliseconds timeout);

}  // namespace net

// The code is for programs; docs/reference/control-socket.md lists those that users see.
inline Json refusal(std::string reason, ErrorCode code = ErrorCode::failed) {
  Json json{{"ok", false}, {"reason", std::move(reason)}};
  if (code != ErrorCode::failed) json["code"] = name_of(code);
  return json;
}

}  // namespace omig
