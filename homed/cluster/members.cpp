// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/members.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <stdexcept>

#include "homed/cluster/address.h"
#include "homed/cluster/map_file.h"
#include "homed/cluster/overridden_flags.h"
#include "lib/base/error.h"
#include "lib/base/shell_word.h"
#include "lib/cluster/seed.h"
#include "lib/link/key_store.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"

namespace omig {

namespace {

constexpr size_t kMostKept = 4 << 20;
constexpr size_t kMostMet = 16;

std::string file_in(const std::string& kept_dir) { return kept_dir + "/membership.json"; }

// What will not be as it was because of a change; counted, with the first as an example.
struct Held {
  size_t count = 0;
  std::string first;
  void add(std::string what) {
    if (count++ == 0) first = std::move(what);
  }
};

Json emptied(const Json& own, const Json& guests) {
  return {{"ok", true}, {"brought", own.value("moved", 0)}, {"sent", guests.value("moved", 0)}};
}

// A firewall that drops this node's port lets the join itself pass. A member that has known this address may leave
// the calls to this node for five seconds.
awaitable<bool> wait_for_a_call(Daemon& d, const Peers& peers) {
  constexpr milliseconds kLook{20};
  const i64 end_ms = now_ms() + 7'000;
  asio::steady_timer timer(d.io);
  while (!peers.has_been_called() && now_ms() < end_ms) co_await net::pause(timer, kLook);
  co_return peers.has_been_called();
}

void log_new_cluster(const Daemon& d) {
  log("joined the cluster of {} as {}", founder_of(d.credentials.identity().cluster), d.credentials.fingerprint());
}

std::string peers_file(const std::string& kept_dir) { return kept_dir + "/peers.json"; }

}  // namespace

std::vector<Endpoint> peers_met(const std::string& kept_dir) {
  std::vector<Endpoint> peers;
  const Json kept = json_from(read_text_file(peers_file(kept_dir), kMostKept).value_or(""));
  for (size_t i = 0; kept.is_array() && i < std::min(kept.size(), kMostMet); ++i)
    if (const auto peer = kept[i].is_string() ? Endpoint::parse(kept[i].get<std::string>()) : std::nullopt)
      peers.push_back(*peer);
  return peers;
}

void Members::remember_peers() {
  const cluster::Form form = peers_.membership().form;
  if (form != cluster::Form::peers && form != cluster::Form::discovery) return;
  // Each node draws others: those of one rack may be off together.
  std::vector<std::pair<u64, Endpoint>> drawn;
  for (const auto& [id, seen] : d_.window.all())
    if (seen.alive(now_ms())) drawn.emplace_back(cluster::mix(u64{d_.config.id} << 32 | id), seen.entry.endpoint);
  std::ranges::sort(drawn, {}, &std::pair<u64, Endpoint>::first);
  std::vector<Endpoint> living;
  for (const auto& [rank, at] : drawn)
    if (living.size() < kMostMet) living.push_back(at);
  // The others tell of all that there are: who was only met earlier is not tried any longer.
  if (!living.empty() && !std::exchange(in_company_, true)) peers_.follow(cluster::Membership(peers_.membership()));
  const auto is_met = [&](const Endpoint& peer) { return std::ranges::find(met_, peer) != met_.end(); };
  if (std::ranges::all_of(living, is_met)) return;
  for (const Endpoint& peer : met_)  // the newest first
    if (living.size() < kMostMet && std::ranges::find(living, peer) == living.end()) living.push_back(peer);
  met_ = std::move(living);
  Json text = Json::array();
  for (const Endpoint& peer : met_) text.push_back(peer.text());
  replace_file(peers_file(d_.config.kept_dir), text.dump());
}

std::vector<cluster::IpAddress> addresses_to_find(const Endpoint& listen, bool given) {
  return given ? std::vector{cluster::ip_address_of(listen)} : own_addresses();
}

cluster::Membership kept_membership(const std::string& kept_dir, cluster::Membership by_command_line,
                                    bool listen_given) {
  const std::string file = file_in(kept_dir);
  const auto text = read_text_file(file, kMostKept);
  if (!text) return by_command_line;
  auto kept = cluster::membership_from_json(json_from(*text));
  if (!kept) {
    log("{} is damaged, so the command line is used; run omctl join or omctl map load to replace it", file);
    return by_command_line;
  }
  const auto told = [&](const cluster::Membership& used) {
    if (const std::string line = overridden_flags(by_command_line, listen_given, used, file); !line.empty())
      log("{}", line);
    return used;
  };
  // An address that is only advertised has never been the machine's own.
  if (has_address(kept->listen) || (!listen_given && kept->listen == by_command_line.listen)) return told(*kept);
  const Endpoint before = kept->listen;
  kept = at_new_address(std::move(*kept), by_command_line.listen, listen_given, file);
  // It may only be too early: then homed does not start, says why, and is started again.
  if (kept->listen == before || !has_address(kept->listen)) return *kept;
  // Not written down: the other one may come back, with a network that is late.
  log("this machine no longer has the address {}, so it uses {} until that address is back", before.text(),
      kept->listen.text());
  return told(*kept);
}

// One at a time; and while processes go home for it, nothing comes and nothing goes: as if block and lstay were set,
// but a homed that dies meanwhile does not find them so.
struct Members::Change {
  explicit Change(Members& members) : members_(members) { members_.changing_ = true; }
  ~Change() {
    members_.changing_ = false;
    members_.d_.credentials.abort_change();
    if (!members_.emptying_) return;
    members_.emptying_ = false;
    members_.d_.settings = before_;
  }
  Change(const Change&) = delete;
  Change& operator=(const Change&) = delete;
  void hold_all() {
    if (members_.emptying_) return;
    members_.emptying_ = true;
    Settings& settings = members_.d_.settings;
    before_ = settings;
    settings.block = settings.lstay = true;
  }

 private:
  Members& members_;
  Settings before_;
};

Json Members::already_changing() {
  return refusal("busy: another command is changing this node's cluster; try again", ErrorCode::busy);
}

Json Members::tell() const {
  Json json{{"ok", true},
            {"node", d_.config.name},
            {"form", cluster::form_name(peers_.membership().form)},
            {"id", d_.config.id},
            {"address", d_.config.listen.text()}};
  if (peers_.membership().form == cluster::Form::map) json["map"] = peers_.membership().map.text();
  return json;
}

// Why `wanted` would harm somebody; empty: it would not.
std::string Members::what_holds(const cluster::Membership& wanted, bool only_idle) const {
  const bool leaves = wanted.form == cluster::Form::alone;
  const bool other_self = wanted.id != d_.config.id || wanted.listen != d_.config.listen;
  const bool everybody = only_idle || other_self || leaves;
  const auto cut_off = [&](const std::string& node) {
    const cluster::Seen* seen = d_.window.find(node);
    return everybody || seen == nullptr || !cluster::admits(wanted, seen->entry);
  };
  Held held;
  for (const auto& [pid, p] : d_.processes.all()) {
    if (p.where != Where::home ? cut_off(p.node) : d_.moving.contains({d_.config.name, pid}))
      held.add(p.node.empty() ? fmt::format("process {} is being moved", pid)
                              : fmt::format("process {} is on {}", pid, p.node));
  }
  for (const auto& [key, v] : d_.visitors.all())
    if (cut_off(key.home)) held.add(fmt::format("process {} of {} is here", key.pid, key.home));
  if (d_.visitors.arriving()) held.add("a guest is just arriving");
  if (std::string hidden = d_.visitors.why_list_is_incomplete(); everybody && !hidden.empty())
    held.add(std::move(hidden));
  if (held.count == 0) return "";
  std::string what = "this map would cut off processes", cure = "omctl map load --force brings all home first";
  if (leaves) {
    what = "this node cannot leave its cluster while it has guests or processes that are away";
    cure = "omctl leave brings all home first";
  } else if (other_self) {
    what = fmt::format("this would make node {} at {} out of node {} at {} while processes depend on it", wanted.id,
                       wanted.listen.text(), d_.config.id, d_.config.listen.text());
    if (wanted.form != cluster::Form::map) cure = "omctl drain sends all home, and omctl resume undoes it";
  } else if (only_idle) {
    what = "setpe -w loads a map only when there are no guests and no process is away";
    cure = "setpe -W brings all home first; omctl map load only requires that no process is cut off";
  }
  const std::string more = held.count > 1 ? fmt::format(", and {} more", held.count - 1) : "";
  return fmt::format("{}: {}{} ({})", what, held.first, more, cure);
}

// A guest that has just come is not listed yet, one that has just gone still is: a moment later we know better.
awaitable<void> Members::settle() {
  constexpr milliseconds kLook{50};
  const i64 end_ms = now_ms() + 3'000;
  asio::steady_timer timer(d_.io);
  co_await d_.visitors.refresh();
  while (d_.visitors.arriving() && now_ms() < end_ms) {
    co_await net::pause(timer, kLook);
    co_await d_.visitors.refresh();
  }
}

awaitable<Json> Members::go_home(Listener& listener) {
  const Json own = co_await empty(d_, moves_, listener, Emptied::own);
  if (!field(own, "ok", false)) co_return own;
  const Json guests = co_await empty(d_, moves_, listener, Emptied::guests);
  if (!field(guests, "ok", false)) co_return guests;
  co_return emptied(own, guests);
}

// The second step: from here on nothing fails that can be undone. Another address is listened at already.
Json Members::adopt(const cluster::Membership& wanted) {
  const auto refuse = [&](const std::string& reason) {
    peers_.listen_no_more();
    return refusal(reason);
  };
  const std::string file = file_in(d_.config.kept_dir);
  const auto cannot_write = [&] { return fmt::format("cannot write {}: {}", file, error_text()); };
  // The membership is staged first, so that a full disk refuses the change before any key is replaced.
  auto staged = StagedFile::write(file, cluster::to_json(wanted).dump(2) + "\n");
  if (!staged) return refuse(cannot_write());
  const bool new_keys = d_.credentials.changing();
  std::string backup_dir;
  if (new_keys)
    if (const std::string wrong = d_.credentials.commit_change(&backup_dir); !wrong.empty()) return refuse(wrong);
  if (!staged->commit()) {
    if (!new_keys) return refuse(cannot_write());
    log("{}; this node has joined, but needs omctl join HOST again after a restart of homed", cannot_write());
  }
  if (new_keys) log_new_cluster(d_);
  ++adopted_;
  met_.clear();
  unlink(peers_file(d_.config.kept_dir).c_str());
  d_.config.id = wanted.id;
  d_.config.listen = wanted.listen;
  d_.config.peers = wanted.peers;
  log("membership changed ({}): this is node {} at {}, with {} peer{}", cluster::form_name(wanted.form), wanted.id,
      wanted.listen.text(), wanted.peers.size(), wanted.peers.size() == 1 ? "" : "s");
  peers_.follow(wanted);
  Json answer = tell();
  if (!backup_dir.empty()) answer["replaced_keys"] = backup_dir;
  return answer;
}

// A network may be later than homed, and another one may be there before it: what that made of us is not for good.
awaitable<void> Members::return_to_address() {
  constexpr milliseconds kLook{5'000};
  const auto kept =
      cluster::membership_from_json(json_from(read_text_file(file_in(d_.config.kept_dir), kMostKept).value_or("")));
  if (!kept || d_.config.bound || kept->listen == d_.config.listen || is_wildcard(kept->listen)) co_return;
  asio::steady_timer timer(d_.io);
  for (;;) {
    co_await net::pause(timer, kLook);
    if (adopted_ > 0) co_return;  // somebody has said meanwhile where it is
    if (changing_ || !has_address(kept->listen) || !what_holds(*kept, false).empty()) continue;
    if (!peers_.listen_also(kept->listen).empty()) continue;
    adopt(*kept);
    co_return;
  }
}

awaitable<void> Members::wait_for_address() {
  constexpr milliseconds kLook{2'000};
  asio::steady_timer timer(d_.io);
  // An address may be gone only for a moment, and its substitute may be of a network that the others cannot reach.
  Endpoint usual = d_.config.listen;
  Endpoint told = usual;
  while ((d_.config.listens_everywhere || !listen_given_) && peers_.membership().form != cluster::Form::map) {
    if (told != d_.config.listen || is_loopback(usual)) usual = told = d_.config.listen;
    cluster::Membership wanted = peers_.membership();
    const bool is_lost = !has_address(usual);
    wanted.listen = usual;
    if (d_.config.listens_everywhere && (is_lost || is_loopback(usual)))
      wanted.listen = address_to_advertise(wanted.peers, usual.port);
    else if (is_lost)  // Without --listen, only a join opens a node to other machines.
      wanted = at_new_address(std::move(wanted), usual, false, "");
    // Guests are no reason to wait: their homes follow this node only once it has announced its address.
    if (wanted.listen != told && !is_loopback(wanted.listen) && !changing_ &&
        peers_.listen_also(wanted.listen).empty()) {
      log("the network has changed, so other nodes are now told to use {}", wanted.listen.text());
      told = d_.config.listen = wanted.listen;
      peers_.hosts().note_new_address();
      peers_.follow(wanted);
    }
    co_await net::pause(timer, kLook);
  }
}

awaitable<Json> Members::load_map(Listener listener, Json request) {
  if (changing_) co_return already_changing();
  Change change(*this);
  if (peers_.membership().form == cluster::Form::discovery)
    co_return refusal(
        d_.config.name +
        " found its cluster by discovery, which cannot be combined with a map; stop omdiscd, then run omctl leave");
  if (d_.config.bound && !has_address(d_.config.listen))
    co_return refusal("a map knows nodes by their own addresses, but homed runs with --advertise; use omctl join",
                      ErrorCode::invalid);
  const std::string name = text_field(request, "name");
  const cluster::ParsedMap parsed = cluster::parse_resolved_map(text_field(request, "map"));
  if (!parsed.errors.empty()) {
    const cluster::MapError& first = parsed.errors.front();
    co_return refusal(fmt::format("the map {}: line {}: {}", name, first.line, first.text), ErrorCode::invalid);
  }
  cluster::Membership wanted;
  std::string wrong;
  try {
    wanted = membership_by(parsed.map, addresses_to_find(d_.config.listen, listen_given_), d_.config.listen.port, name);
  } catch (const std::runtime_error& e) {
    wrong = e.what();
  }
  if (!wrong.empty()) co_return refusal(wrong, ErrorCode::invalid);
  const bool only_idle = field(request, "only_idle", false);
  co_await settle();
  Json home;
  if (!what_holds(wanted, only_idle).empty() && field(request, "force", false)) {
    change.hold_all();
    home = co_await go_home(listener);
    if (!field(home, "ok", false)) co_return home;
  }
  const std::string held = what_holds(wanted, only_idle);
  if (!held.empty()) co_return refusal(held, ErrorCode::busy);
  if (wanted.listen != d_.config.listen) wrong = peers_.listen_also(wanted.listen);
  if (!wrong.empty()) co_return refusal(wrong);
  Json answer = adopt(wanted);
  if (!field(answer, "ok", false)) co_return answer;
  answer["nodes"] = wanted.map.nodes();
  if (home.is_object()) answer.update(home);
  co_return answer;
}

awaitable<Json> Members::leave(Listener listener, Json request) {
  if (changing_) co_return already_changing();
  Change change(*this);
  cluster::Membership wanted = peers_.membership();
  wanted.form = cluster::Form::alone;
  wanted.peers.clear();
  wanted.map = {};
  co_await settle();
  Json home;
  if (field(request, "force", false)) {
    change.hold_all();
    home = co_await go_home(listener);
    if (!field(home, "ok", false)) co_return home;
  }
  if (const std::string held = what_holds(wanted, true); !held.empty()) co_return refusal(held, ErrorCode::busy);
  change.hold_all();
  co_await peers_.say_goodbye();
  Json answer = adopt(wanted);
  if (!field(answer, "ok", false))
    peers_.follow(cluster::Membership(peers_.membership()));  // as before: it is talked to the others again
  if (home.is_object() && field(answer, "ok", false)) answer.update(home);
  co_return answer;
}

awaitable<Json> Members::stop(Listener listener, Json request, Listener::Send send) {
  if (changing_) co_return already_changing();
  Change change(*this);
  change.hold_all();
  peers_.hurry();
  co_await settle();
  Json answer = co_await go_home(listener);
  if (!field(answer, "ok", false)) co_return answer;
  if (field(request, "clear_cache", false)) {
    std::error_code error;
    std::filesystem::remove_all(d_.config.kept_dir + "/stores", error);
    if (!error) std::filesystem::remove_all(d_.config.state_dir + "/stores", error);
    if (error) answer["cache_error"] = error.message();
  }
  remember_peers();
  answer["node"] = d_.config.name;
  log("ending by omctl stop; no guest is here, and no process is away");
  if (send) co_await send(answer);
  d_.hooks.end();
  // A stopped loop never resumes this, so the node stays closed and the answer is not sent twice.
  co_await asio::post(d_.io, asio::use_awaitable);
  co_return answer;
}

awaitable<Json> Members::join(Json request) {
  if (changing_) co_return already_changing();
  const Change change(*this);
  auto member = Endpoint::parse(text_field(request, "member"));
  if (const std::string token = text_field(request, "token"); !token.empty()) {
    co_await settle();
    Endpoint inviting;
    const Json enrolled = co_await enroll(token, text_field(request, "machine"), &inviting);
    if (!field(enrolled, "ok", false)) co_return enrolled;
    if (peers_.membership().form == cluster::Form::map) co_return co_await join_by_map(inviting);
    member = inviting;
  }
  const bool discovered = field(request, "discovered", false);
  if (!member) co_return refusal("join needs the address of a member: A.B.C.D:PORT", ErrorCode::invalid);
  if (peers_.membership().form == cluster::Form::map)
    co_return refusal(fmt::format("{} uses a map, which cannot be combined with {}; run omctl map off first",
                                  d_.config.name, discovered ? "discovery" : "joining by hand"));
  const Json answer = co_await join_member(*member, discovered);
  // Only a failed handshake can mean that the node is of the cluster whose token an earlier, failed join has spent.
  const bool unreachable = error_code_named(text_field(answer, "code")) == ErrorCode::node_down;
  if (!unreachable || discovered || d_.credentials.changing() || !why_not_another_cluster().empty()) co_return answer;
  auto pending = load_pending_identity(d_.config.kept_dir);
  if (!pending) co_return answer;
  d_.credentials.begin_change(std::move(*pending));
  co_return co_await join_member(*member, discovered);
}

// Only the keys change. A stored copy of the map would hide later edits of its file.
awaitable<Json> Members::join_by_map(Endpoint inviting) {
  std::string backup_dir;
  if (d_.credentials.changing()) {
    if (const std::string wrong = d_.credentials.commit_change(&backup_dir); !wrong.empty()) co_return refusal(wrong);
    log_new_cluster(d_);
  }
  peers_.follow(cluster::Membership(peers_.membership()));
  Json answer = tell();
  if (!backup_dir.empty()) answer["replaced_keys"] = backup_dir;
  // The join stands, because the other nodes may get their new map later.
  const Json news = co_await peers_.introduce(inviting, d_.config.listen, false);
  if (!field(news, "ok", false)) answer["warning"] = text_field(news, "reason");
  co_return answer;
}

awaitable<Json> Members::join_member(Endpoint member, bool discovered) {
  if (member == d_.config.listen)
    co_return refusal(member.text() + " is this node itself; name another node of the cluster", ErrorCode::invalid);
  cluster::Membership wanted = peers_.membership();
  if (peers_.membership().form != cluster::Form::discovery)
    wanted.form = discovered ? cluster::Form::discovery : cluster::Form::peers;
  if (std::ranges::find(wanted.peers, member) == wanted.peers.end()) wanted.peers.push_back(member);
  // Started without --listen it can be reached only from this machine; who it can reach can reach it there.
  const bool may_choose = is_loopback(wanted.listen) || !has_address(wanted.listen) ||
                          (d_.config.listens_everywhere && d_.window.all().empty());
  const bool could_listen = !member.ipv6 || !d_.config.listens_everywhere;
  if (!listen_given_ && may_choose && could_listen && !is_loopback(member))
    wanted.listen = address_towards(member, wanted.listen.port).value_or(wanted.listen);
  if (!d_.config.bound && (is_loopback(wanted.listen) ? !has_address(member) : !has_address(wanted.listen)))
    co_return refusal(fmt::format("{} could not reach this node at {}; start homed with --listen ADDRESS, then run "
                                  "omctl join {}",
                                  member.text(), wanted.listen.text(), shell_word(member.text())),
                      ErrorCode::invalid);
  if (wanted.listen != d_.config.listen) {
    if (const std::string held = what_holds(wanted, false); !held.empty()) co_return refusal(held, ErrorCode::busy);
    if (const std::string wrong = peers_.listen_also(wanted.listen); !wrong.empty()) co_return refusal(wrong);
  }
  const Json news = co_await peers_.introduce(member, wanted.listen, !discovered && !d_.credentials.changing());
  if (!field(news, "ok", false)) {
    peers_.listen_no_more();
    co_return news;
  }
  Json answer = adopt(wanted);
  if (!field(answer, "ok", false)) co_return answer;
  peers_.take_news(news);
  answer["nodes"] = 1 + d_.window.all().size();
  // Only in a small cluster does every node call a new one.
  if (!discovered && d_.window.all().size() < cluster::kWholeVector)
    if (!co_await wait_for_a_call(d_, peers_))
      answer["warning"] = fmt::format("no node has called back at {}; if a firewall blocks that port, open it, or no "
                                      "guest can come", d_.config.listen.text());
  co_return answer;
}

}  // namespace omig
