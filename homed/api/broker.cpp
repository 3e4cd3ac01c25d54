// SPDX-License-Identifier: Apache-2.0
#include "homed/api/broker.h"

#include "homed/daemon.h"

namespace omig::api {
namespace {

// A sandboxed program can ask too, so it must get no connection to anything but a homed of this cluster.
std::optional<Endpoint> node_named_in(const Daemon& d, const Json& body) {
  Endpoint to{.port = field<u16>(body, "port", 0)};
  const std::string address = text_field(body, "address");
  if (!hex_decode(address, to.address.data(), to.address.size()) &&
      !hex_decode(address, to.ipv6.emplace().data(), sizeof *to.ipv6))
    return std::nullopt;
  const auto is_it = [&](const auto& known) { return known.second.entry.endpoint == to; };
  return to == d.config.listen || std::ranges::any_of(d.window.all(), is_it) ? std::optional(to) : std::nullopt;
}

}  // namespace

awaitable<Json> broker(Daemon& d, const Request& request) {
  const Json& body = request.body;
  Json order = {{"op", "broker"}, {"pid", request.asker.pid}};
  if (body.contains("account")) {
    order["account"] = text_field(body, "account");
  } else {
    const std::optional<Endpoint> to = node_named_in(d, body);
    if (!to) co_return refuse(ErrorCode::no_node, "no node of this cluster listens at that address and port");
    order["to"] = to->text();
    order["fd"] = field<i32>(body, "fd", -1);
    order["inode"] = field<u64>(body, "inode", 0);
  }
  std::optional<MoverUser> user = MoverUser::of(request.asker.pid);
  if (!user || user->uid != request.asker.uid || (geteuid() != 0 && user->uid != geteuid()))
    co_return refuse(ErrorCode::not_permitted, "this homed does not serve the caller");
  if (user->uses_homeds_rights()) user.reset();
  const Expected<Json> answer = co_await d.movers.ask(std::move(user), std::move(order), kPeerTimeout);
  if (!answer) co_return refuse(answer.error().code, answer.error().message);
  if (!field(*answer, "ok", false)) co_return refuse(ErrorCode::invalid, text_field(*answer, "reason"));
  Json done = {{"ok", true}};  // The engine compares the whole line.
  co_return done;
}

}  // namespace omig::api
