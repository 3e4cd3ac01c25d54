// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/metrics_endpoint.h"

#include <utility>

namespace omig::monitor {

Expected<> MetricsEndpoint::serve_at(const std::string& address) {
  if (address == address_) return {};
  const std::string before = address_;
  Expected<> listening = listen(address);
  if (!listening) std::ignore = listen(before);  // The first failure is the one to report.
  return listening;
}

// The old listener goes first, because 0.0.0.0 and a single address cannot share a port.
Expected<> MetricsEndpoint::listen(const std::string& address) {
  constexpr u16 kDefaultPort = 7948;
  server_.reset();
  address_.clear();
  if (address.empty()) return {};
  const std::optional<http::Address> parsed = http::Address::parse(address, kDefaultPort);
  if (!parsed || parsed->port == 0)
    return failure(ErrorCode::invalid, "metrics needs an address such as 127.0.0.1:7948, or off, not " + address);
  // homed has one thread, and anybody who reaches the port may ask. These limits leave it most of its time.
  http::Options options{.address = *parsed, .max_body_bytes = 0, .max_connections = 16};
  options.pause = std::chrono::milliseconds(20);
  auto server = http::Server::listen(
      io_, options, [this](const http::Request& request, const http::Respond& respond) { respond(answer(request)); });
  if (!server) return failure("metrics: " + server.error().message + "; choose another address");
  server_ = std::move(*server);
  address_ = address;
  return {};
}

http::Response MetricsEndpoint::answer(const http::Request& request) const {
  if (request.path != "/metrics") return http::plain(404, "The metrics are at /metrics.");
  if (request.method != "GET") return {.status = 405, .body = "Use GET.\n", .headers = {{"Allow", "GET, HEAD"}}};
  return {.content_type = "text/plain; version=0.0.4; charset=utf-8", .body = scrape_()};
}

}  // namespace omig::monitor
