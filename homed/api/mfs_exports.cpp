// SPDX-License-Identifier: Apache-2.0
#include "homed/api/mfs_exports.h"

#include "lib/base/paths.h"
#include "lib/os/nobody.h"

namespace omig::api {
namespace {

// Root and its group count as nobody. To setresuid(), -1 would mean that the server stays root.
Json squashed_user(const Json& request) {
  constexpr size_t kMostGroups = 1'024;
  const auto squashed = [](const Json& id) -> u32 {
    return id.is_number_unsigned() && id.get<u64>() > 0 && id.get<u64>() < UINT32_MAX ? id.get<u32>() : u32{kNobody};
  };
  const u32 uid = squashed(request.value("uid", Json()));
  std::vector<u32> groups;
  for (const Json& group : request.value("groups", Json()))
    if (uid != kNobody && groups.size() < kMostGroups) groups.push_back(squashed(group));
  return {{"uid", uid}, {"gid", uid == kNobody ? kNobody : squashed(request.value("gid", Json()))}, {"groups", groups}};
}

}  // namespace

MfsExports::MfsExports(Daemon& daemon, Moves& moves, const Peers& peers) : d_(daemon), moves_(moves), peers_(peers) {
  d_.peer_operations["mfs_ticket"] = [this](const Peer& peer, const Json& request) {
    return give_ticket(peer, request);
  };
  d_.hooks.settings_changed = [this] { review(); };
  d_.hooks.serve_exports = [this](const std::array<u8, 16>& ticket, Fd connection) {
    if (const std::optional<Grant> grant = tickets_.use(ticket, now_ms())) serve(*grant, connection);
  };
}

awaitable<Json> MfsExports::ask_for_ticket(const Request& request) {
  const std::string node = text_field(request.body, "node");
  Json question;
  question["op"] = "mfs_ticket";
  question["purpose"] = text_field(request.body, "purpose");
  question["uid"] = request.asker.uid;
  question["gid"] = request.asker.gid;
  question["groups"] = request.asker.groups;
  question["runs_homed"] = request.asker.uid != 0 && request.asker.uid == geteuid();
  std::optional<Json> answer;
  Endpoint endpoint = d_.config.listen;
  if (is_this_node(d_, node)) {
    answer = give_ticket(Peer(), question);
  } else {
    const MoveResult reachable = moves_.reachable(node);
    if (!reachable.ok) co_return reachable.to_json();
    endpoint = d_.window.find(node)->entry.endpoint;
    answer = co_await moves_.ask(d_.window.find(node)->entry.id, std::move(question));
  }
  if (!answer)
    co_return refuse(ErrorCode::node_down, fmt::format("node {} does not answer; check that homed runs there", node));
  (*answer)["endpoint"] = endpoint.text();
  co_return std::move(*answer);
}

std::string MfsExports::directories_for(const std::string& purpose) const {
  return purpose == "dfsa" ? d_.settings.dfsa : d_.settings.mfs ? d_.settings.mfs_exports : "";
}

Json MfsExports::give_ticket(const Peer& peer, const Json& request) {
  constexpr i64 kValidForMs = 30'000;
  const std::string purpose = text_field(request, "purpose");
  if (purpose != "mount" && purpose != "read" && purpose != "dfsa")
    return refuse(ErrorCode::invalid, "the purpose must be mount, read or dfsa");
  const std::string directories = directories_for(purpose);
  if (directories.empty())
    return refuse(ErrorCode::not_permitted, fmt::format("the setting \"{}\" is off on {}",
                                                        purpose == "dfsa" ? "dfsa"
                                                        : d_.settings.mfs ? "mfs_exports"
                                                                          : "mfs",
                                                        d_.config.name));
  // A member that is rootless too has one user, who may have another number there.
  if (geteuid() != 0 && field<uid_t>(request, "uid", 0) != geteuid() && !field(request, "runs_homed", false))
    return refuse(ErrorCode::not_permitted,
                  fmt::format("{} serves only user {}: its homed does not run as root", d_.config.name, geteuid()));
  const Ticket ticket = Ticket::fresh();
  Json terms = squashed_user(request);
  terms.update({{"purpose", purpose}, {"directories", directories}, {"ticket", ticket.to_json()}});
  tickets_.give(ticket.name, {std::move(terms), peer.fingerprint, peer.generation}, now_ms() + kValidForMs);
  return {{"ok", true}, {"ticket", ticket.to_json()}, {"node", d_.config.name}};
}

bool MfsExports::holds(const Grant& grant) const {
  const bool is_member = Peer{nullptr, grant.fingerprint, grant.generation}.of_cluster(d_.credentials) &&
                         peers_.membership().form != cluster::Form::alone;
  return (is_member || grant.fingerprint.empty()) &&
         text_field(grant.terms, "directories") == directories_for(text_field(grant.terms, "purpose"));
}

void MfsExports::serve(const Grant& grant, const Fd& connection) {
  constexpr i64 kMostServers = 512, kMostOfOneUser = 128;
  const auto is_of_user = [&](const Server& each) { return each.grant.terms.at("uid") == grant.terms.at("uid"); };
  std::array<int, 2> ends{};
  if (!holds(grant) || std::ssize(servers_) >= kMostServers ||
      std::ranges::count_if(servers_, is_of_user) >= kMostOfOneUser ||
      socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends.data()) != 0)
    return;
  Fd ours(ends[0]);
  const Fd theirs(ends[1]);
  const std::string terms = frame_json(grant.terms);
  if (write(ours.get(), terms.data(), terms.size()) != std::ssize(terms)) return;
  const Children::Started started =
      d_.children.start({find_binary("omig-host"), "export"}, std::array{connection.get(), theirs.get()}, -1, false);
  if (started.pid < 0) return log("cannot start omig-host to serve this node's exports: {}", started.error);
  servers_.push_back({grant, started.pid, std::move(ours)});
  review();
}

void MfsExports::review() {
  servers_.remove_if([&](const Server& each) { return !d_.children.running(each.pid) || !holds(each.grant); });
  if (servers_.empty()) return;
  next_review_.expires_after(std::chrono::seconds(1));
  next_review_.async_wait([this](const error_code& cancelled) {
    if (!cancelled) review();
  });
}

}  // namespace omig::api
