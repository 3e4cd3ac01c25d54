// SPDX-License-Identifier: Apache-2.0
// Conversations between homeds: TLS 1.3 in which both show that they belong to the cluster (lib/link/identity.h).
#pragma once

#include <boost/asio/ssl.hpp>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "homed/cluster/credentials.h"
#include "homed/cluster/stream.h"

namespace omig {

inline constexpr i64 kTicketFor_ms = 30'000;  // A ticket for a move is valid for this long.

using Secure = asio::ssl::stream<tcp::socket>;

// Somebody at the other end of a conversation.
struct Peer {
  std::unique_ptr<Secure> stream;
  std::string fingerprint;  // empty: a newcomer without a certificate
  u64 generation = 0;       // of our credentials
  i64 used_ms = 0;          // It is 0 on a new connection.
  std::shared_ptr<asio::steady_timer> loan;  // Others wait on this for a borrowed connection.

  bool of_cluster(const Credentials& credentials) const {
    return !fingerprint.empty() && generation == credentials.generation() && !credentials.revoked(fingerprint);
  }
};

// Connected to, and a member; else no stream, and *error says why.
awaitable<Peer> call_member(asio::io_context& io, Credentials& credentials, Endpoint to, milliseconds timeout,
                            std::string* error);
// Connected to a member of the cluster with that fingerprint, as a newcomer.
awaitable<Peer> call_founder(asio::io_context& io, Endpoint to, std::string cluster, milliseconds timeout,
                             std::string* error);
// The handshake with somebody who has connected. False: he is none.
awaitable<bool> welcome(Peer& peer, const Credentials& credentials, milliseconds timeout);

// The connections to other homeds, which gossip and questions share. Each is kept for a while after an answer, because
// a handshake costs two round trips and several milliseconds of both CPUs.
class Callers {
 public:
  Callers(asio::io_context& io, Credentials& credentials) : io_(io), credentials_(credentials) {}
  // Nothing: *error says why. Asked again on a fresh connection if a kept one turns out to be over, so of a question
  // that the other end may hear twice.
  awaitable<std::optional<Json>> ask(Endpoint to, Json request, milliseconds timeout, std::string* error);

  // Lends a connection for one exchange. It has no stream if none can be made, and *error then says why.
  awaitable<Peer> borrow(Endpoint to, milliseconds timeout, std::string* error);
  // A connection without a stream has failed, and the others to that node are then closed too.
  void give_back(const Endpoint& to, Peer peer);
  bool is_connected(const Endpoint& to) const;

 private:
  std::optional<Peer> kept(const Endpoint& to);

  asio::io_context& io_;
  Credentials& credentials_;
  std::list<std::pair<Endpoint, Peer>> idle_;  // The latest comes first, so that spare ones expire.
  std::map<Endpoint, std::weak_ptr<asio::steady_timer>> loans_;
};

}  // namespace omig
