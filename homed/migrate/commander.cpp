// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/commander.h"

#include "lib/link/keepalive.h"

namespace omig {

namespace {

using Record = std::vector<u8>;

// The pid lets the homed of the host's node find the visit at the first try.
wire::Hello hello_for(i32 pid, size_t order_bytes) {
  wire::Hello hello;
  hello.pid = pid;
  hello.role = wire::Role::commander;
  hello.cipher = best_cipher();
  hello.extra_bytes = static_cast<u32>(order_bytes);
  fill_random(hello.nonce, sizeof hello.nonce);
  return hello;
}

// What comes, until it is a whole message.
awaitable<std::optional<Json>> receive_answer(tcp::socket& socket, Seals& seals, milliseconds timeout) {
  std::string message;
  for (u32 whole = sizeof(u32); message.size() < whole;) {
    u8 begin[sizeof(wire::RecordHead)];
    if (!co_await net::read_exactly(socket, begin, sizeof begin, timeout)) co_return std::nullopt;
    const wire::RecordHead head = record_head(begin);
    Record record(head.bytes + wire::kTagBytes);
    if (head.bytes == 0 || !co_await net::read_exactly(socket, record.data(), record.size(), timeout) ||
        !seals.from_host.open(head, record.data()))
      co_return std::nullopt;
    message.append(record.begin(), record.begin() + head.bytes);
    if (message.size() < sizeof(u32)) continue;
    u32 bytes = 0;
    std::memcpy(&bytes, message.data(), sizeof bytes);
    if (bytes > kMaxMessageBytes) co_return std::nullopt;
    whole = bytes + static_cast<u32>(sizeof bytes);
  }
  Json answer = json_from(message.substr(sizeof(u32)));
  if (!answer.is_object()) co_return std::nullopt;
  co_return answer;
}

}  // namespace

// The first one comes with the hello, the others are framed as answers are.
awaitable<bool> HostLine::say(std::string frame, i32 pid, milliseconds timeout) {
  Record record;
  std::string text;
  const std::span<const u8> framed(reinterpret_cast<const u8*>(frame.data()), frame.size());
  if (seals_) {
    seals_->to_host.seal(framed, &record);
  } else {
    const std::span<const u8> order = framed.subspan(sizeof(u32));  // the hello says its length
    const wire::Hello hello = hello_for(pid, order.size());
    seals_ = seals_of(host_.token, hello, false);
    if (!seals_) co_return false;
    if (!socket_.is_open())
      if (!co_await net::connect(socket_, host_.at, timeout)) co_return false;
    has_connected_ = true;
    set_keepalive(socket_.native_handle());  // a move takes its time, and its answer may be lost with the network
    seals_->to_host.seal(order, &record, &hello);
    text.assign(reinterpret_cast<const char*>(&hello), sizeof hello);
  }
  text.append(record.begin(), record.end());
  co_return co_await net::write_all(socket_, std::move(text), timeout);
}

void HostLine::use(Fd connection) {
  const tcp protocol = local_endpoint(connection.get()).ipv6 ? tcp::v6() : tcp::v4();
  socket_.assign(protocol, connection.release());
}

awaitable<std::optional<Json>> HostLine::ask(Json request, milliseconds timeout) {
  const std::string frame = frame_json(request);
  std::optional<Json> answer;
  if (frame.empty() || frame.size() > wire::kMaxRecord) co_return answer;
  if (co_await say(frame, field<i32>(request, "pid", 0), std::min(timeout, milliseconds(5'000))))
    answer = co_await receive_answer(socket_, *seals_, timeout);
  if (!answer) {
    error_code ignored;
    socket_.close(ignored);
    seals_.reset();
  }
  co_return answer;
}

}  // namespace omig
