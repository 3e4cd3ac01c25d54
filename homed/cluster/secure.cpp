// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/secure.h"

#include <fmt/format.h>

namespace omig {

namespace {

constexpr i64 kKeptFor_ms = 20'000;  // less than the other end waits for a question
constexpr size_t kMostKept = 64;

awaitable<bool> shake_hands(Secure& stream, asio::ssl::stream_base::handshake_type as, milliseconds timeout,
                            error_code* code) {
  using namespace asio::experimental::awaitable_operators;
  asio::steady_timer timer(stream.get_executor(), timeout);
  auto result = co_await (stream.async_handshake(as, kCompletion) || timer.async_wait(kCompletion));
  *code = result.index() == 0 ? std::get<0>(std::get<0>(result)) : asio::error::timed_out;
  co_return !*code;
}

awaitable<Peer> connected(asio::io_context& io, asio::ssl::context& context, Endpoint to, milliseconds timeout,
                          std::string* error) {
  Peer peer;
  auto stream = std::make_unique<Secure>(io, context);
  if (!co_await net::connect(stream->next_layer(), to, timeout)) {
    *error = "it cannot be reached; check that homed runs there and that no firewall blocks its port";
    co_return peer;
  }
  error_code code;
  if (!co_await shake_hands(*stream, asio::ssl::stream_base::client, timeout, &code)) {
    *error = fmt::format("the TLS handshake failed ({}); {}", code.message(),
                         code == asio::error::timed_out
                             ? "check that its homed is not stopped or overloaded"
                             : "if it is of another cluster, run omctl cluster invite there and omctl join TOKEN here");
    co_return peer;
  }
  peer.fingerprint = peer_of(stream->native_handle());
  peer.stream = std::move(stream);
  co_return peer;
}

}  // namespace

awaitable<Peer> call_member(asio::io_context& io, Credentials& credentials, Endpoint to, milliseconds timeout,
                            std::string* error) {
  const u64 generation = credentials.generation();
  Peer peer = co_await connected(io, credentials.context(), to, timeout, error);
  peer.generation = generation;
  if (peer.stream && credentials.revoked(peer.fingerprint)) {
    *error = "it is revoked; it needs a new token from omctl cluster invite";
    peer.stream.reset();
  }
  co_return peer;
}

awaitable<Peer> call_founder(asio::io_context& io, Endpoint to, std::string cluster, milliseconds timeout,
                             std::string* error) {
  asio::ssl::context context(newcomer_context());
  Peer peer = co_await connected(io, context, to, timeout, error);
  if (peer.stream && !is_of(peer.stream->native_handle(), cluster)) {
    *error = "it is not of the cluster that the token is for; create a new token there with omctl cluster invite";
    peer.stream.reset();
  }
  co_return peer;
}

awaitable<bool> welcome(Peer& peer, const Credentials& credentials, milliseconds timeout) {
  error_code code;
  if (!co_await shake_hands(*peer.stream, asio::ssl::stream_base::server, timeout, &code)) co_return false;
  peer.fingerprint = peer_of(peer.stream->native_handle());
  co_return !credentials.revoked(peer.fingerprint);
}

std::optional<Peer> Callers::kept(const Endpoint& to) {
  const i64 now = now_ms();
  std::erase_if(idle_, [&](const auto& each) {
    return now - each.second.used_ms > kKeptFor_ms || !each.second.of_cluster(credentials_);
  });
  const auto found = std::ranges::find(idle_, to, &std::pair<Endpoint, Peer>::first);
  if (found == idle_.end()) return std::nullopt;
  Peer peer = std::move(found->second);
  idle_.erase(found);
  return peer;
}

bool Callers::is_connected(const Endpoint& to) const {
  return loans_.contains(to) || std::ranges::count(idle_, to, &std::pair<Endpoint, Peer>::first) != 0;
}

// A connection that is in use is mostly free sooner than a new one is made. The wait is short, because the node may be
// down.
awaitable<Peer> Callers::borrow(Endpoint to, milliseconds timeout, std::string* error) {
  constexpr milliseconds kLongestWait{100};
  const i64 until_ms = now_ms() + kLongestWait.count();
  std::optional<Peer> peer = kept(to);
  for (; !peer && now_ms() < until_ms; peer = kept(to)) {
    const auto other = loans_.contains(to) ? loans_.at(to).lock() : nullptr;
    if (!other || other->expiry() <= std::chrono::steady_clock::now()) break;
    co_await other->async_wait(kCompletion);
  }
  const auto loan = std::make_shared<asio::steady_timer>(io_, kLongestWait);
  loans_[to] = loan;
  if (!peer) peer = co_await call_member(io_, credentials_, to, timeout, error);
  peer->loan = loan;
  co_return std::move(*peer);
}

void Callers::give_back(const Endpoint& to, Peer peer) {
  if (loans_[to].expired() || loans_[to].lock() == peer.loan) loans_.erase(to);
  std::exchange(peer.loan, nullptr)->cancel();
  peer.used_ms = now_ms();
  if (peer.stream)
    idle_.emplace_front(to, std::move(peer));
  else
    std::erase_if(idle_, [&](const auto& each) { return each.first == to; });
  if (idle_.size() > kMostKept) idle_.pop_back();
}

awaitable<std::optional<Json>> Callers::ask(Endpoint to, Json request, milliseconds timeout, std::string* error) {
  for (;;) {
    Peer peer = co_await borrow(to, timeout, error);
    const bool fresh = peer.used_ms == 0;
    const i64 asked_ms = now_ms();
    std::optional<Json> answer;
    if (peer.stream) {
      if (co_await net::send_json(*peer.stream, request, timeout))
        answer = co_await net::recv_json(*peer.stream, timeout);
      if (!answer) *error = "it closed the connection or does not answer; see its homed.log";
      if (!answer) peer.stream.reset();
    }
    give_back(to, std::move(peer));
    // A node that is silent would be so on a new connection too.
    if (answer || fresh || now_ms() - asked_ms >= timeout.count()) co_return answer;
  }
}

}  // namespace omig
