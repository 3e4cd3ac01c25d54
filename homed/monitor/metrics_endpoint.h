// SPDX-License-Identifier: Apache-2.0
// The listener that serves /metrics to Prometheus while the setting `metrics` names an address.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "lib/http/server.h"

namespace omig::monitor {

class MetricsEndpoint {
 public:
  MetricsEndpoint(boost::asio::io_context& io, std::function<std::string()> scrape)
      : io_(io), scrape_(std::move(scrape)) {}

  // Listens there from now on, or nowhere if `address` is empty. After a failure it listens where it did before.
  Expected<> serve_at(const std::string& address);
  const std::string& address() const { return address_; }

 private:
  Expected<> listen(const std::string& address);
  http::Response answer(const http::Request& request) const;

  boost::asio::io_context& io_;
  std::function<std::string()> scrape_;
  std::string address_;
  std::unique_ptr<http::Server> server_;
};

}  // namespace omig::monitor
