// SPDX-License-Identifier: Apache-2.0
// Serves the table of operations on homed.sock: a client sends one JSON object per line and gets JSON lines back. The
// kernel says who the client is. Users who do not administer the node are limited in connections and in request rate.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>

#include "homed/api/operation_table.h"
#include "homed/api/socket_file.h"
#include "homed/api/turns.h"
#include "homed/daemon.h"

namespace omig::api {

class ControlSocket {
 public:
  ControlSocket(Daemon& daemon, const OperationTable& table, std::function<void()> before_request)
      : d_(daemon), table_(table), before_request_(std::move(before_request)), acceptor_(daemon.io) {}

  void start();

 private:
  using Protocol = asio::local::stream_protocol;

  awaitable<void> accept_clients();
  awaitable<void> serve(Protocol::socket socket);

  Daemon& d_;
  const OperationTable& table_;
  const std::function<void()> before_request_;
  Protocol::acceptor acceptor_;
  std::optional<SocketFile> file_;
  // Each connection holds a reference to its user's entry, so use_count() is the number of connections plus one.
  std::map<uid_t, std::shared_ptr<char>> connections_;
  // Two budgets, so that a user's cheap requests do not wait for the expensive ones that came before.
  Turns cheap_requests_;
  Turns expensive_requests_;
};

}  // namespace omig::api
