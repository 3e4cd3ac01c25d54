// SPDX-License-Identifier: Apache-2.0
// Gossip: a node sends its own entry and a heartbeat of each node that it knows. The answer has the other's own entry,
// the entries that the sender lacks, and the ids of those that the other lacks, which the sender then sends as well.
#include "homed/cluster/peers.h"

#include <netinet/tcp.h>

#include <algorithm>
#include <cctype>
#include <set>

#include "homed/cluster/admission.h"
#include "homed/cluster/file_sessions.h"
#include "homed/cluster/hello.h"
#include "homed/cluster/named_tokens.h"
#include "homed/cluster/round_trip.h"
#include "homed/node/node.h"
#include "homed/node/processors.h"
#include "homed/sched/scheduler.h"
#include "lib/base/node_name.h"
#include "lib/base/paths.h"
#include "lib/base/shell_word.h"
#include "lib/cluster/heartbeats.h"
#include "lib/link/callback.h"
#include "lib/link/key_proof.h"

namespace omig {

using cluster::UnfitFor;

namespace {

constexpr milliseconds kReach{3'000};
constexpr milliseconds kIdleFor{30'000};  // a peer's connection without a request
constexpr size_t kMostEntriesSent = 256;
constexpr u32 kMaxStrangers = 64;
constexpr i64 kReservation_ms = 5'000;

// A silent caller may be a new deputy that was stopped before its hello. It connects again after a reset, but takes an
// orderly end for that of its host. A socket's destructor would make an orderly one.
void reset(tcp::socket& socket) {
  error_code ignored;
  socket.set_option(asio::socket_base::linger(true, 0), ignored);
  socket.close(ignored);
}

// An invitation has been used by now, so the next step is a join by address.
Json refusal_as_taken(const Daemon& d, const cluster::NodeEntry& newcomer, const cluster::NodeEntry& other) {
  const bool is_id = newcomer.id == other.id;
  Json taken = refusal(fmt::format("{} is already taken by {} at {}: start homed with another {}, then omctl join {}",
                                   is_id ? fmt::format("node id {}", other.id) : "the name " + other.name, other.name,
                                   other.endpoint.text(), is_id ? "--id" : "--name",
                                   shell_word(d.config.listen.text())));
  taken["taken"] = true;
  return taken;
}

// Two nodes with one key could only be revoked together.
std::optional<Json> refusal_of_copy(const Daemon& d, const cluster::NodeEntry& newcomer) {
  std::string original = newcomer.identity == d.credentials.fingerprint() ? d.config.name : newcomer.name;
  for (const auto& [id, seen] : d.window.all())
    if (seen.entry.identity == newcomer.identity && seen.entry.endpoint != newcomer.endpoint &&
        seen.entry.name != newcomer.name && seen.alive(now_ms()))
      original = seen.entry.name;
  if (original == newcomer.name) return std::nullopt;
  return refusal(fmt::format("{} has a copy of the keys of {}: stop its homed, remove its .pem and .json files "
                             "(man homed), and join by a new token",
                             newcomer.name, original),
                 ErrorCode::invalid);
}

}  // namespace

Peers::Peers(Daemon& daemon, std::function<void()> on_news)
    : d_(daemon), on_news_(std::move(on_news)), doors_(daemon.window) {
  const auto& revoked = d_.credentials.revocations().nodes;
  doors_.revoke({revoked.begin(), revoked.end()}, now_ms());
  auto& table = d_.peer_operations;
  table["gossip"] = table["hello"] = std::bind_front(&Peers::gossip, this);
  table["heartbeats"] = std::bind_front(&Peers::compare_heartbeats, this);
  table["move"] = std::bind_front(&Peers::give_ticket, this);
  table["offer"] = [this](const Peer&, const Json& request) { return offer(request); };
  table["explain"] = [this](const Peer&, const Json& request) { return explain(request); };
  table["ended"] = [this](const Peer&, const Json& request) { return hosts_.ended_among(request); };
}

void Peers::start(const cluster::Membership& membership, const std::vector<Endpoint>& met) {
  if (const std::string error = listen_also(membership.listen); !error.empty()) throw std::runtime_error(error);
  follow(membership);
  hosts_.adopt_running();
  std::set<Endpoint> to_try(met.begin(), met.end());
  to_try.insert(membership.peers.begin(), membership.peers.end());
  neighbours_.set_configured(std::move(to_try));
  spawn(d_, "gossiping", neighbours_.run());
}

Peers::Acceptor Peers::listening(const Endpoint& at, std::string* error) {
  Fd fd = listen_tcp(at, error, true);
  if (!fd) return nullptr;
  // A thousand threads may connect together, and must not count as strangers while they wait for a CPU to say hello.
  const int seconds = 3;
  setsockopt(fd.get(), IPPROTO_TCP, TCP_DEFER_ACCEPT, &seconds, sizeof seconds);
  const auto acceptor = std::make_shared<tcp::acceptor>(d_.io);
  acceptor->assign(at.ipv6 ? tcp::v6() : tcp::v4(), fd.release());
  return acceptor;
}

std::string Peers::listen_also(const Endpoint& at) {
  if (d_.config.listens_everywhere && acceptor_ && at.port == d_.config.listen.port) return "";
  if (d_.config.bound && acceptor_) return "this node cannot change its address, because homed runs with --advertise";
  std::string error;
  next_ = listening(d_.config.bound_for(at), &error);
  if (next_) spawn(d_, "listening for peers", listen(next_));
  return error;
}

void Peers::listen_no_more() {
  if (next_) next_->close();
  next_.reset();
}

void Peers::follow(const cluster::Membership& membership) {
  if (next_) {
    if (acceptor_) acceptor_->close();
    acceptor_ = std::move(next_);
  }
  doors_.keep(membership, now_ms());
  neighbours_.set_configured({membership.peers.begin(), membership.peers.end()});
  on_news_();
}

awaitable<void> Peers::say_goodbye() {
  leaving_ = true;
  co_await neighbours_.say_goodbye();
  leaving_ = has_been_called_ = false;
}

awaitable<Json> Peers::introduce(Endpoint to, Endpoint as, bool may_be_copy) {
  Json request = news(doors_.tell(now_ms(), cluster::kWindow));
  request["entry"]["endpoint"] = as.text();
  request["may_be_copy"] = may_be_copy;
  std::string error;
  const std::optional<Json> answer = co_await d_.callers.ask(to, std::move(request), kReach, &error);
  if (!answer) co_return refusal(fmt::format("{}: {}", to.text(), error), ErrorCode::node_down);
  co_return *answer;
}

awaitable<void> Peers::listen(Acceptor acceptor) {
  for (;;) {
    auto [code, socket] = co_await acceptor->async_accept(kCompletion);
    if (code == asio::error::operation_aborted || !acceptor->is_open()) co_return;
    if (code) {
      log("cannot accept a peer: {}", code.message());
      asio::steady_timer timer(d_.io);
      co_await net::pause(timer, milliseconds(100));  // out of descriptors: waiting helps, spinning does not
      continue;
    }
    if (strangers_.size() >= kMaxStrangers) show_one_out();
    spawn(d_, "serving a peer", serve(std::move(socket)));
  }
}

// Who belongs here has shown it after a few milliseconds: of a crowd at the door, the one that has stood there longest
// is none of ours. Were the newest turned away instead, a crowd would keep our own out.
void Peers::show_one_out() {
  constexpr u32 kWhoever = 0;
  if (complaints_.due(kWhoever, now_ms()))
    log("more than {} connections have not authenticated yet, so the oldest are closed", kMaxStrangers);
  tcp::socket* const oldest = strangers_.front();
  strangers_.pop_front();
  reset(*oldest);
}

// At the door, until it has shown who it is, or the conversation is over.
class Peers::Standing {
 public:
  Standing(std::list<tcp::socket*>& strangers, tcp::socket& socket) : strangers_(strangers), socket_(&socket) {
    strangers_.push_back(socket_);
  }
  ~Standing() { is_known(); }
  Standing(const Standing&) = delete;
  Standing& operator=(const Standing&) = delete;
  void is_known() { std::erase(strangers_, socket_); }

 private:
  std::list<tcp::socket*>& strangers_;
  tcp::socket* socket_;
};

awaitable<void> Peers::serve(tcp::socket socket) {
  error_code ignored;
  socket.set_option(tcp::no_delay(true), ignored);
  std::optional<u8> first;
  {
    const Standing waiting(strangers_, socket);
    first = co_await net::peek(socket, kReach);
  }
  if (!first) co_return reset(socket);
  if (first == static_cast<u8>(wire::kMagic)) co_return co_await serve_for_host(std::move(socket));
  Peer peer;
  peer.stream = std::make_unique<Secure>(std::move(socket), d_.credentials.context());
  peer.generation = d_.credentials.generation();  // that of the context, which may change before the handshake
  Standing standing(strangers_, peer.stream->next_layer());
  if (!co_await welcome(peer, d_.credentials, kReach)) co_return;
  if (peer.fingerprint.empty()) co_return co_await serve_newcomer(peer);
  standing.is_known();
  has_been_called_ = true;
  for (;;) {
    const auto request = co_await net::recv_json(*peer.stream, kIdleFor);
    if (!request || !peer.of_cluster(d_.credentials)) co_return;
    const Json reply = answer(peer, *request);
    if (!co_await net::send_json(*peer.stream, reply)) co_return;
  }
}

// The hellos of movers, hosts and deputies begin with the same magic number, and differ in their versions.
awaitable<void> Peers::serve_for_host(tcp::socket socket) {
  static_assert(kTicketMagic == wire::kMagic);
  Standing standing(strangers_, socket);
  error_code ignored;
  TicketHello ticket;
  if (!co_await net::read_soon(socket, &ticket, sizeof ticket, kReach) || ticket.magic != kTicketMagic) co_return;
  if (ticket.version == TicketHello().version) {
    std::optional<Promise> promise = tickets_.use(ticket.name, now_ms());
    standing.is_known();
    if (promise)
      co_await hosts_.pass_source(Fd(socket.release(ignored)), promise->ticket, promise->request, promise->peer);
    else
      d_.hooks.serve_exports(ticket.name, Fd(socket.release(ignored)));
    co_return;
  }
  if (ticket.version == CallbackHello::kVersion)
    co_return co_await d_.callbacks.accept(socket, ticket, d_.processes.all());
  if (ticket.version == FileHello::kVersion) co_return co_await pass_to_file_server(d_, socket, ticket);
  const auto hello = co_await read_rest_of_hello<wire::Hello>(socket, ticket);
  if (!hello || !wire::kSpoken.has(hello->version) || hello->extra_bytes > wire::kMaxRecord) co_return;
  std::vector<u8> opening(sizeof *hello + record_bytes(hello->extra_bytes));
  std::memcpy(opening.data(), &*hello, sizeof *hello);
  if (!co_await net::read_soon(socket, &opening[sizeof *hello], opening.size() - sizeof *hello, kReach)) co_return;
  standing.is_known();
  co_await hosts_.pass_link(Fd(socket.release(ignored)), std::move(opening));
}

// Who has no certificate may ask for one, once, and remains a stranger.
awaitable<void> Peers::serve_newcomer(Peer& peer) {
  const auto request = co_await net::recv_json(*peer.stream, kReach);
  if (!request) co_return;
  const Json reply = admit(*request);
  co_await net::send_json(*peer.stream, reply, kReach);
}

namespace {

// Secrets are looked up by this: how long a comparison takes tells nothing of them then.
Mac digest_of(const std::string& secret) { return mac_of(ClusterKey{}, secret); }

// As it may stand in a certificate and in our log.
std::string plain_name(std::string name) {
  const auto strange = [](char c) { return std::isalnum(static_cast<unsigned char>(c)) == 0 && c != '.' && c != '_'; };
  std::ranges::replace_if(name, strange, '-');
  return name.empty() ? "unnamed" : name.substr(0, kMaxNodeNameBytes);
}

}  // namespace

std::string Peers::invite(std::chrono::seconds time, u32 uses) {
  std::array<u8, 16> random;
  fill_random(random.data(), random.size());
  const std::string secret = hex_encode(random.data(), random.size());
  invitations_.give(digest_of(secret), time, now_ms() + milliseconds(time).count(), uses);
  return token_of({d_.config.listen, d_.credentials.cluster(), secret});
}

void Peers::withdraw_invitations() { invitations_.forget(); }

Json Peers::admit(const Json& request) {
  if (text_field(request, "op") != "enroll")
    return refusal("this request needs a certificate of this cluster; get one with omctl join TOKEN");
  const std::string name = plain_name(text_field(request, "name"));
  const std::string secret = text_field(request, "secret");
  NamedTokens named(d_.config.kept_dir, d_.credentials.cluster());
  const bool is_named = named.is_valid(secret);
  if (!is_named && !invitations_.use(digest_of(secret), now_ms()))
    return refusal(fmt::format("{} does not know this token: it was used or revoked, is too old, or {} was started "
                               "again since (omctl cluster invite gives another)",
                               d_.config.name, d_.config.name),
                   ErrorCode::invalid);
  // The key will be revoked with the token, so it must not be another member's.
  if (is_named && !is_key_proven(text_field(request, "public_key"), secret, text_field(request, "proof")))
    return refusal("the request does not prove that its key is the sender's; use omctl join", ErrorCode::invalid);
  const Identity& own = d_.credentials.identity();
  const std::string certificate = certify(own, text_field(request, "public_key"), name);
  if (certificate.empty())
    return refusal("the key is invalid, or this node cannot admit others; use a token from the founding node",
                   ErrorCode::invalid);
  if (const auto noted = is_named ? named.admit(secret, fingerprint_of(certificate)) : Expected<>(); !noted)
    return refusal(noted.error().message, noted.error().code);
  log("admitted {} to the cluster as {}", name, fingerprint_of(certificate));
  return {{"ok", true},
          {"certificate", certificate},
          {"cluster", own.cluster},
          {"multicast", hex_encode(own.multicast.data(), own.multicast.size())},
          {"revoked", to_json(d_.credentials.revocations())}};
}

Json Peers::answer(const Peer& peer, const Json& request) {
  const std::string op = text_field(request, "op");
  if (membership().form == cluster::Form::alone)
    return refusal(d_.config.name + " has left its cluster; run omctl join there to bring it back");
  const auto found = d_.peer_operations.find(op);
  if (found != d_.peer_operations.end()) return found->second(peer, request);
  return refusal(fmt::format("unknown request {}; {} may run an older release of omig", op, d_.config.name));
}

Json Peers::give_ticket(const Peer& peer, const Json& request) {
  constexpr size_t kMostSaid = 4'096;  // it is kept, and passed on to the host
  if (request.dump(-1, ' ', false, Json::error_handler_t::replace).size() > kMostSaid)
    return refusal("malformed request", ErrorCode::invalid);
  expect_arrival(d_);
  if (const auto refused = why_not_admitted(d_, membership().form, peer.fingerprint, request)) {
    log("refused process {} of {}: {}", field<i32>(request, "pid", 0), text_field(request, "home"), refused->reason);
    return refusal(refused->reason, error_code_named(cluster::code_of(refused->whom)));
  }
  if (find_binary("omig-host").empty())
    return refusal("omig-host is not installed on " + d_.config.name,
                   error_code_named(cluster::code_of(UnfitFor::everyone)));
  if (const Expected<> prepared = hosts_.prepare(request); !prepared)
    return refusal(fmt::format("{} cannot start a host: {}", d_.config.name, prepared.error().message));
  const Ticket ticket = Ticket::fresh();
  const Json asker{{"fingerprint", peer.fingerprint}, {"cluster", d_.credentials.cluster()}};
  tickets_.give(ticket.name, {ticket, request, asker}, now_ms() + kTicketFor_ms, kMoveAttempts);
  return {{"ok", true}, {"ticket", ticket.to_json()}};
}

Json Peers::gossip(const Peer& peer, const Json& request) {
  if (!versions_in(request).meet(wire::kSpoken)) return refusal(wire::version_mismatch(d_.config.name));
  const auto sender = request.find("entry");
  const auto entry = sender == request.end() ? std::nullopt : cluster::entry_from_json(*sender);
  if (entry && entry->incarnation != d_.incarnation && (entry->id == d_.config.id || entry->name == d_.config.name))
    return refusal_as_taken(d_, *entry, told_entry());
  if (entry) {
    if (entry->identity != peer.fingerprint)
      return refusal(
          fmt::format("{} shows the certificate of another node; restart its homed, or join it again", entry->name));
    if (const std::string reason = why_a_stranger(*entry); !reason.empty()) return refusal(reason);
    if (const cluster::NodeEntry* other = d_.window.conflict(*entry, now_ms()))
      return refusal_as_taken(d_, *entry, *other);
    if (field(request, "may_be_copy", false))
      if (const std::optional<Json> refused = refusal_of_copy(d_, *entry)) return *refused;
    neighbours_.note_call_from(entry->endpoint);
  }
  take_news(request);
  Json reply = request.contains("heartbeats") ? answer_heartbeats(request, entry ? entry->id : 0)
                                              : news(doors_.tell(now_ms(), cluster::kWindow));
  reply["ok"] = true;
  if (const u64 later = entry ? doors_.later_than(*entry) : 0; later != 0) reply["later_incarnation"] = later;
  return reply;
}

// Where anything differs, the sender goes on with a whole exchange.
Json Peers::compare_heartbeats(const Peer& peer, const Json& request) {
  const cluster::Seen* const sender = d_.window.find(field<u32>(request, "id", 0));
  if (sender == nullptr || sender->entry.identity != peer.fingerprint || leaving_ ||
      field<u64>(request, "revoked", 0) != d_.credentials.revocations().number)
    return {{"ok", true}};
  cluster::Differences differences = take_heartbeats(request);
  std::erase(differences.to_ask_for, d_.config.id);
  if (!differences.to_send.empty() || !differences.to_ask_for.empty()) return {{"ok", true}};
  differences.to_refresh.push_back(cluster::heartbeat_of_own(told_entry()));
  return {{"heartbeats", cluster::encode_heartbeats(differences.to_refresh)}};
}

Json Peers::answer_heartbeats(const Json& request, u32 sender) {
  constexpr i64 kFresh_ms = 3'500;
  const std::vector<cluster::Heartbeat> theirs = cluster::decode_heartbeats(text_field(request, "heartbeats"));
  cluster::Differences differences = cluster::take_heartbeats(d_.window, theirs, now_ms());
  std::erase(differences.to_send, sender);
  std::erase(differences.to_ask_for, d_.config.id);
  // In a small cluster a busy node tells everybody itself, sooner than a third one could.
  if (d_.window.all().size() <= cluster::kWholeVector) {
    std::erase_if(differences.to_ask_for, [&](u32 id) {
      const cluster::Seen* const seen = d_.window.find(id);
      return seen != nullptr && !seen->suspected && now_ms() - seen->produced_ms < kFresh_ms;
    });
    for (const cluster::Heartbeat& each : theirs)
      if (10 * each.age_10ms < kFresh_ms) std::erase(differences.to_send, each.id);
  }
  for (std::vector<u32>* ids : {&differences.to_send, &differences.to_ask_for})
    ids->resize(std::min(ids->size(), kMostEntriesSent));
  Json reply = news(doors_.tell_of(now_ms(), differences.to_send));
  reply["heartbeats"] = cluster::encode_heartbeats(differences.to_refresh);
  if (!differences.to_ask_for.empty()) reply["wanted"] = differences.to_ask_for;
  return reply;
}

cluster::Differences Peers::take_heartbeats(const Json& message) {
  return cluster::take_heartbeats(d_.window, cluster::decode_heartbeats(text_field(message, "heartbeats")), now_ms());
}

// Empty: it is none.
std::string Peers::why_a_stranger(const cluster::NodeEntry& entry) const {
  if (doors_.admits(entry)) return "";
  return fmt::format("{} as node {} at {} is not in the map of {}; add it there with omctl map load", entry.name,
                     entry.id, entry.endpoint.text(), d_.config.name);
}

// What the others may know of us.
cluster::NodeEntry Peers::told_entry() {
  cluster::NodeEntry entry = own_entry(d_);
  entry.processor = own_processor(d_);
  entry.is_rootless = geteuid() != 0;
  entry.checks_keyed_digests = true;
  entry.protects_guests = d_.settings.protect_guests;
  entry.quiet = d_.settings.quiet;
  if (entry.quiet) entry.runnable = entry.held = entry.reserved = entry.told = entry.coming = entry.utilisation = 0;
  if (entry.quiet) entry.activity.traffic.reset();
  return entry;
}

Json Peers::news(Json window) {
  Json message{{"op", "gossip"},
               {"version", wire::kVersion},
               {"oldest_version", wire::kOldest},
               {"entry", cluster::to_json(told_entry())}};
  message["window"] = std::move(window);
  if (leaving_) message["entry"]["left"] = true;
  if (d_.credentials.revocations().number > 0) message["revoked"] = to_json(d_.credentials.revocations());
  return message;
}

void Peers::follow_revocations() {
  on_revoked();
  const auto& nodes = d_.credentials.revocations().nodes;
  doors_.revoke({nodes.begin(), nodes.end()}, now_ms());
  on_news_();
  hurry();
}

void Peers::take_news(const Json& message) {
  if (const auto list = message.find("revoked"); list != message.end() && d_.credentials.learn(*list))
    follow_revocations();
  if (!doors_.take(message, now_ms())) return;
  neighbours_.forget_outdated_problems();
  on_news_();
}

Json Peers::offer(const Json& request) {
  expect_arrival(d_);
  cluster::MoveDecision move;
  move.pid = field<i32>(request, "pid", 0);
  move.demand = std::clamp(field<double>(request, "demand", 1), 0.0, 4096.0);
  move.rss_bytes = field<u64>(request, "rss_bytes", 0);
  move.relief = field<double>(request, "relief", 0);
  move.penalty = field<double>(request, "penalty", 1);
  move.own_cpu = field(request, "own_cpu", false);
  move.urgent = field(request, "urgent", false);
  const std::string home = text_field(request, "home");
  // What keeps guests away does not concern a process of ours that comes home.
  const bool comes_home = home == d_.config.name;
  if (comes_home) d_.visitors.reserve({home, move.pid}, 0, 0, 0);  // what an earlier attempt has left
  cluster::NodeEntry own = own_entry(d_);
  own.accepts = own.accepts || comes_home;
  const bool possible = versions_in(request).meet(wire::kSpoken) && d_.config.balance &&
                        (comes_home || !limit_reached(d_, home, std::nullopt, move.rss_bytes));
  const bool agreed = possible && cluster::accepts(own, move) && tokens_.take(now_ms());
  // No host renews the place of one that comes home: it is kept for as long as 50 MB a second take.
  const i64 way_ms = comes_home ? static_cast<i64>(move.rss_bytes / 50'000) : 0;
  if (agreed)
    d_.visitors.reserve({home, move.pid}, move.demand, move.rss_bytes, now_ms() + kReservation_ms + way_ms,
                        field<double>(request, "usual_cpu_ms", 0));
  if (const auto own_process = d_.processes.all().find(move.pid);
      agreed && comes_home && field(request, "lags", false) && own_process != d_.processes.all().end())
    note_lagging_visit(d_.processes.all(), own_process->second, field<double>(request, "work_ms", 0), now_ms());
  Json reply{{"ok", agreed}, {"entry", cluster::to_json(told_entry())}};
  // By what our entry says the asker would choose us again at once.
  if (!possible) reply["code"] = cluster::code_of(UnfitFor::now);
  if (!d_.config.balance) reply["balance"] = false;
  return reply;
}

// What we make of a guest, for its home's `omctl why`.
Json Peers::explain(const Json& request) {
  const VisitorKey key{text_field(request, "home"), field<i32>(request, "pid", 0)};
  const cluster::Explanation told = explanation(d_, key);
  return {{"ok", true}, {"text", told.detail}, {"summary", told.summary}, {"figures", told.figures}};
}

// Much may have changed since the ticket was given, all the more for a connection that was kept.
Expected<> Peers::admission(const Json& request, const Json& peer) const {
  if (membership().form == cluster::Form::alone || text_field(peer, "cluster") != d_.credentials.cluster() ||
      d_.credentials.revoked(text_field(peer, "fingerprint")))
    return failure(ErrorCode::needs_ticket, d_.config.name + " and the node that asks are no longer in one cluster");
  const auto refused = why_not_admitted(d_, membership().form, text_field(peer, "fingerprint"), request);
  if (refused) return failure(error_code_named(cluster::code_of(refused->whom)), refused->reason);
  return {};
}

void Peers::measure(const Peer& peer, const Json& answer) {
  const auto entry = answer.find("entry");
  const u32 id = entry == answer.end() ? 0 : field<u32>(*entry, "id", 0);
  if (d_.window.find(id) != nullptr) d_.links.round_trip(id, round_trip_s(peer.stream->next_layer().native_handle()));
}

// What we said before our clock was set back and we were started anew would count as newer than what we say now.
void Peers::count_as_new(u64 said_before) {
  constexpr u64 kMost = 1'000'000'000'000'000;  // ms: far beyond any clock, and nobody can use the numbers up
  if (said_before < d_.incarnation || said_before > kMost) return;
  log("the clock was set back since homed last ran; this node's gossip is renumbered so that it counts as new");
  d_.incarnation = said_before + 1;
  hurry();
}

// Returns the answer, which is null if the neighbour has refused, or nothing if the connection is of no more use.
awaitable<std::optional<Json>> Peers::send_news(Neighbour& neighbour, Json window) {
  const Peer& member = neighbour.peer;
  Json request = news(std::move(window));
  request["heartbeats"] = cluster::encode_heartbeats(cluster::heartbeats_of(d_.window, now_ms()));
  if (!member.of_cluster(d_.credentials)) co_return std::nullopt;
  std::optional<Json> answer;
  if (co_await net::send_json(*member.stream, request, kReach))
    answer = co_await net::recv_json(*member.stream, kReach);
  if (answer && (neighbour.is_dropped || leaving_)) co_return Json();
  // One that closes the door as soon as it sees our certificate does so here: the handshake has succeeded by then.
  if (!answer && member.used_ms == 0 && !neighbour.is_dropped)
    neighbours_.note_refusal(
        neighbour.at, "it closed the connection; this node may be revoked or of another cluster (omctl join TOKEN)");
  if (!answer) co_return std::nullopt;
  if (!field(*answer, "ok", false)) {
    neighbours_.note_refusal(neighbour.at, text_field(*answer, "reason"));
    co_return Json();
  }
  const auto entry = answer->find("entry");
  if (entry == answer->end() || text_field(*entry, "identity") != member.fingerprint) {
    neighbours_.note_problem(neighbour.at,
                             "it shows the certificate of another node; restart its homed, or join it again");
    co_return std::nullopt;
  }
  neighbours_.note_problem(neighbour.at, "");
  count_as_new(field<u64>(*answer, "later_incarnation", 0));
  take_news(*answer);
  take_heartbeats(*answer);
  measure(member, *answer);
  co_return answer;
}

// Returns whether both nodes know the same, or nothing if the connection is of no more use.
awaitable<std::optional<bool>> Peers::send_heartbeats(Neighbour& neighbour) {
  std::vector<cluster::Heartbeat> heartbeats = cluster::heartbeats_of(d_.window, now_ms());
  heartbeats.insert(std::ranges::lower_bound(heartbeats, d_.config.id, {}, &cluster::Heartbeat::id),
                    cluster::heartbeat_of_own(told_entry()));
  Json request = Json::object();
  request["op"] = "heartbeats";
  request["id"] = d_.config.id;
  request["heartbeats"] = cluster::encode_heartbeats(heartbeats);
  if (const u64 revoked = d_.credentials.revocations().number; revoked > 0) request["revoked"] = revoked;
  if (!neighbour.peer.of_cluster(d_.credentials)) co_return std::nullopt;
  if (!co_await net::send_json(*neighbour.peer.stream, request, kReach)) co_return std::nullopt;
  const std::optional<Json> answer = co_await net::recv_json(*neighbour.peer.stream, kReach);
  if (!answer) co_return std::nullopt;
  co_return neighbour.is_dropped || (answer->contains("heartbeats") && take_heartbeats(*answer).to_ask_for.empty());
}

awaitable<bool> Peers::exchange(Neighbour& neighbour) {
  constexpr u32 kCalmCalls = 15;  // A whole exchange now and then refreshes what the digests leave out.
  if (neighbour.calm_calls > 0 && !leaving_) {
    --neighbour.calm_calls;
    const std::optional<bool> is_same = co_await send_heartbeats(neighbour);
    if (is_same != false) co_return is_same.has_value();
  }
  neighbour.calm_calls = 0;
  Json window = neighbour.wants_window ? doors_.tell(now_ms(), cluster::kWindow) : doors_.tell_of(now_ms(), {});
  const std::optional<Json> answer = co_await send_news(neighbour, std::move(window));
  if (!answer || answer->is_null()) co_return answer.has_value();
  neighbour.wants_window = !answer->contains("heartbeats");
  std::vector<u32> wanted;
  if (const auto ids = answer->find("wanted"); ids != answer->end() && ids->is_array())
    for (const Json& id : *ids)
      if (id.is_number_unsigned() && wanted.size() < kMostEntriesSent) wanted.push_back(id.get<u32>());
  const bool is_calm = !neighbour.wants_window && wanted.empty() && answer->value("window", Json()).empty();
  if (is_calm) neighbour.calm_calls = kCalmCalls;
  if (wanted.empty()) co_return true;
  const std::optional<Json> second = co_await send_news(neighbour, doors_.tell_of(now_ms(), wanted));
  co_return second.has_value();
}

}  // namespace omig
