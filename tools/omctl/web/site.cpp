// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/web/site.h"

#include <fmt/format.h>
#include <openssl/crypto.h>

#include <algorithm>

#include "lib/base/printable.h"
#include "tools/omctl/web/api.h"
#include "tools/omctl/web/assets.h"
#include "tools/omctl/web/terminals.h"

namespace omig::web {
namespace {

// The port is not compared, because an SSH tunnel may use any. It is a foreign name that betrays DNS rebinding.
std::string without_port(const std::string& host) {
  const size_t colon = host.find_last_not_of("0123456789");
  return colon != std::string::npos && host[colon] == ':' ? host.substr(0, colon) : host;
}

std::string in_lower_case(std::string text) {
  for (char& c : text) c = static_cast<char>(std::tolower(static_cast<unsigned char>(c)));
  return text;
}

// A browser obeys the characters that reverse the direction of text.
void make_printable(Json& json) {
  if (json.is_string()) json = printable(json.get_ref<const std::string&>());
  if (json.is_structured())
    for (Json& part : json) make_printable(part);
}

http::Response json_response(Json answer) {
  make_printable(answer);
  return {.content_type = "application/json", .body = answer.dump(-1, ' ', false, Json::error_handler_t::replace)};
}

http::Response wrong_method(const char* allowed) {
  return {.status = 405, .body = fmt::format("Use {}.\n", allowed), .headers = {{"Allow", allowed}}};
}

}  // namespace

http::Headers Site::security_headers() const {
  // Since version 5, xterm.js writes style sheets for its colours and sizes.
  const std::string styles = terminals_ != nullptr ? "style-src 'self' 'unsafe-inline'" : "style-src 'self'";
  return {{"Content-Security-Policy",
           "default-src 'none'; script-src 'self'; img-src 'self'; connect-src 'self'; "
           "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; " +
               styles},
          {"X-Content-Type-Options", "nosniff"},
          {"Referrer-Policy", "same-origin"},
          {"Cross-Origin-Opener-Policy", "same-origin"},
          {"Cross-Origin-Resource-Policy", "same-origin"},
          {"Cache-Control", "no-store"}};
}

std::optional<http::Response> Site::refusal_of(const http::Request& request) const {
  const std::string host = in_lower_case(request.header("host")), name = without_port(host);
  if (name != request.local.host() && !access_.host_names.contains(name))
    return http::plain(403, "This server does not answer to that host name. `omctl web --host NAME` adds one.");
  if (request.headers.contains("origin") &&
      in_lower_case(request.header("origin")) != (access_.uses_tls ? "https://" : "http://") + host)
    return http::plain(403, "Pages of other origins may not use this server.");
  const std::string& secret = access_.secret;
  if (request.path.size() <= secret.size() || request.path.front() != '/' ||
      CRYPTO_memcmp(&request.path[1], secret.data(), secret.size()) != 0)
    return http::plain(403, "Open the whole URL that `omctl web` has printed. It changes with each start.");
  return std::nullopt;
}

void Site::handle(const http::Request& request, const http::Respond& respond) {
  if (std::optional<http::Response> refused = refusal_of(request)) return respond(std::move(*refused));
  const std::string_view path = std::string_view(request.path).substr(1 + access_.secret.size());
  if (path.empty()) return respond({.status = 307, .headers = {{"Location", request.path + "/"}}});
  if (constexpr std::string_view kApi = "/api/"; path.starts_with(kApi))
    return call_api(path.substr(kApi.size()), request, respond);
  const std::optional<http::Response> file = file_named(path == "/" ? "index.html" : path.substr(1));
  if (path.front() != '/' || !file) return respond(http::plain(404, "There is no such file."));
  respond(request.method == "GET" ? *file : wrong_method("GET"));
}

std::optional<http::Response> Site::file_named(std::string_view name) const {
  std::optional<Asset> asset = terminals_ != nullptr ? terminals_->find_asset(name) : std::nullopt;
  if (const auto own = std::ranges::find(assets(), name, &Asset::name); own != assets().end()) asset = *own;
  if (!asset) return std::nullopt;
  std::string body(asset->content);
  // The page offers a terminal if it finds the library.
  if (name == "index.html" && terminals_ != nullptr)
    body.insert(body.find("</head>"), R"(<link rel="stylesheet" href="xterm.css"><script src="xterm.js"></script>)");
  return http::Response{.content_type = std::string(asset->content_type), .body = std::move(body)};
}

// A form or a link cannot send JSON, so even a browser that omits Origin cannot be tricked into a call.
void Site::call_api(std::string_view name, const http::Request& request, const http::Respond& respond) {
  constexpr int kMaxAtOnce = 8;
  const ApiCall* const call = find_api_call(name);
  const bool is_for_terminal = name == "terminal" && terminals_ != nullptr;
  if (call == nullptr && !is_for_terminal) return respond(http::plain(404, "There is no such call."));
  if (request.method != "POST") return respond(wrong_method("POST"));
  if (!request.header("content-type").starts_with("application/json"))
    return respond(http::plain(415, "The body must be application/json."));
  const Json arguments = json_from(request.body);
  if (!arguments.is_object()) return respond(http::plain(400, "The body must be a JSON object."));
  if (is_for_terminal)
    return terminals_->call(arguments, [respond](Json answer) { respond(json_response(std::move(answer))); });
  std::atomic<int>& running = call->is_action ? actions_ : queries_;
  if (running >= kMaxAtOnce)
    return respond(http::plain(429, fmt::format("{} such requests are under way already. Try again.", kMaxAtOnce)));
  ++running;
  workers_.submit([call, arguments, respond, &running] {
    http::Response response;
    try {
      response = json_response(call->run(arguments));
    } catch (const Json::exception&) {
      response = http::plain(502, "homed's answer was not understood.");
    }
    --running;
    respond(std::move(response));
  });
}

}  // namespace omig::web
