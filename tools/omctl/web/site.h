// SPDX-License-Identifier: Apache-2.0
// Decides which HTTP requests are answered, and routes them to the page's files and to the API.
#pragma once

#include <atomic>
#include <optional>
#include <set>
#include <string>

#include "lib/http/server.h"
#include "lib/os/worker_pool.h"

namespace omig::web {

class Terminals;

struct Access {
  // Every path begins with it. A cookie would be sent to all other ports of the host as well.
  std::string secret;
  bool uses_tls = false;
  std::set<std::string> host_names;  // In lower case. The address that the client has connected to is accepted too.
};

class Site {
 public:
  // Without `terminals` the page has no shell.
  Site(Access access, Terminals* terminals) : access_(std::move(access)), terminals_(terminals) {}

  // The headers that keep the page from running foreign code, from being framed and from leaking its URL.
  http::Headers security_headers() const;
  void handle(const http::Request& request, const http::Respond& respond);

 private:
  std::optional<http::Response> refusal_of(const http::Request& request) const;
  std::optional<http::Response> file_named(std::string_view name) const;
  void call_api(std::string_view name, const http::Request& request, const http::Respond& respond);

  Access access_;
  Terminals* const terminals_;
  // Counted apart, so that long moves cannot keep the page from showing them.
  std::atomic<int> queries_ = 0, actions_ = 0;
  WorkerPool workers_;
};

}  // namespace omig::web
