// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/hosts.h"

#include <fcntl.h>
#include <linux/magic.h>
#include <sys/un.h>
#include <sys/vfs.h>

#include <filesystem>

#include "homed/cluster/address.h"
#include "homed/node/cache.h"
#include "lib/base/paths.h"
#include "lib/link/host_message.h"
#include "lib/link/lending.h"
#include "lib/os/error_text.h"

namespace omig {

namespace fs = std::filesystem;

struct Hosts::Host {
  Host(asio::io_context& io, Fd connection) : socket(io, connection.release()) {}

  asio::posix::stream_descriptor socket;
  pid_t pid = 0;
  std::string home;
  std::optional<uid_t> uid;
  std::string address;
  bool is_ready = false;  // It has told all its visits.
  bool is_retired = false;
  std::optional<Hold> hold_when_ready;
  std::set<pid_t> visits;
  i64 used_ms = now_ms();
};

namespace {

constexpr milliseconds kRetryAfter{5};

std::unexpected<Error> system_failure(const std::string& what) {
  return failure(fmt::format("{}: {}", what, error_text()));
}

// The path of a socket may have only 107 bytes, so it is named through a descriptor of its directory.
Expected<Fd> unix_socket(const fs::path& path, bool listens) {
  const Fd directory(open(path.parent_path().c_str(), O_PATH | O_CLOEXEC));
  sockaddr_un address{.sun_family = AF_UNIX};
  fmt::format("/proc/self/fd/{}/{}", directory.get(), path.filename().string())
      .copy(address.sun_path, sizeof address.sun_path - 1);
  Fd fd(socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
  const auto* const any = reinterpret_cast<const sockaddr*>(&address);
  const bool made = listens ? bind(fd.get(), any, sizeof address) == 0 && listen(fd.get(), SOMAXCONN) == 0
                            : connect(fd.get(), any, sizeof address) == 0;
  if (!made) return system_failure(path);
  return fd;
}

// The state directory is usually in /run, which is small. The persistent one may be in a home that is mounted.
fs::path stores_directory(const Config& config) {
  constexpr std::array<long, 5> kLocal{EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC, F2FS_SUPER_MAGIC,
                                       TMPFS_MAGIC};
  struct statfs kept{};
  const bool is_local = statfs(config.kept_dir.c_str(), &kept) == 0 && std::ranges::count(kLocal, kept.f_type) != 0;
  return fs::path(is_local ? config.kept_dir : config.state_dir) / "stores";
}

// Many gateways forward a port only for those outside, so homed does not call its own hosts at the advertised address.
// Loopback also remains when the machine loses that address.
Endpoint local_address(const Config& config) {
  const Endpoint at = config.bound_for(config.listen);
  return is_wildcard(at) ? Endpoint::parse(fmt::format("{}:{}", at.ipv6 ? "[::1]" : "127.0.0.1", at.port)).value() : at;
}

// With a small share of a slow CPU, a host would start so slowly that its first guest gives up. It reads nothing from
// another node before it has said that it is ready.
Hold hold_during_start(Hold hold) {
  constexpr u32 kWholeCpu = 100;
  if (hold.cpu_percent != 0) hold.cpu_percent = std::max(hold.cpu_percent, kWholeCpu);
  return hold;
}

// A node's name comes from another node, and must not be taken for a path.
std::string store_name(const std::string& home, std::optional<uid_t> uid) {
  const std::string name = hex_encode(home.data(), std::min<size_t>(home.size(), 100));
  return uid ? fmt::format("{}-{}", name, *uid) : name + "-once";
}

// A host that is stopped or overloaded reads nothing, and homed must not block for it.
awaitable<void> send_to(asio::posix::stream_descriptor& socket, HostMessage message) {
  asio::steady_timer timer(socket.get_executor());
  const i64 give_up_ms = now_ms() + kPeerTimeout.count();
  while (!message.send(socket.native_handle(), MSG_DONTWAIT) && errno == EAGAIN && now_ms() < give_up_ms)
    co_await net::pause(timer, kRetryAfter);
}

// `host` keeps the socket open meanwhile.
awaitable<void> tell(std::shared_ptr<void> host, asio::posix::stream_descriptor& socket, Json head) {
  HostMessage message;
  message.head = std::move(head);
  co_await send_to(socket, std::move(message));
  host.reset();
}

HostMessage source_message(Fd connection, const Ticket& ticket, const Json& request, const Json& peer) {
  return {{{"op", "source"}, {"ticket", ticket.to_json()}, {"promised", request}, {"peer", peer}},
          {},
          std::move(connection)};
}

HostMessage link_message(Fd connection, pid_t visit, std::vector<u8> opening) {
  return {{{"op", "link"}, {"visit", visit}}, std::move(opening), std::move(connection)};
}

std::optional<Token> token_in(const Json& json) {
  Token token{};
  return hex_decode(text_field(json, "token"), token.data(), token.size()) ? std::optional(token) : std::nullopt;
}

}  // namespace

void Hosts::adopt_running() {
  std::error_code ignored;
  for (const auto& file : fs::directory_iterator(d_.config.state_dir + "/hosts", ignored)) {
    if (file.path().extension() != ".json") continue;
    const Json record = json_from(read_text_file(file.path()).value_or(""));
    // A host of an earlier release has no socket, and a port of its own.
    if (!record.is_object() || !record.contains("socket")) continue;
    if (const Expected<HostPtr> host = connect(field<pid_t>(record, "pid", 0), record))
      (*host)->is_retired = true;
    else
      fs::remove(file.path().parent_path() / text_field(record, "socket"), ignored);
  }
}

Expected<Hosts::HostPtr> Hosts::connect(pid_t pid, const Json& record) {
  Expected<Fd> connection = unix_socket(d_.config.state_dir + "/hosts/" + text_field(record, "socket"), false);
  if (!connection) return failure(connection.error());
  auto host = std::make_shared<Host>(d_.io, std::move(*connection));
  host->pid = pid;
  host->home = text_field(record, "home_node");
  if (record.contains("uid")) host->uid = field<uid_t>(record, "uid", 0);
  host->address = d_.config.listen.text();
  if (const std::optional<Token> token = token_in(record)) router_.add({pid, 0}, *token, {0});
  hosts_[pid] = host;
  spawn(d_, "listening to a host", listen(host));
  return host;
}

Expected<Hosts::HostPtr> Hosts::start(const std::string& home, std::optional<uid_t> uid) {
  const fs::path directory = d_.config.state_dir + "/hosts";
  const fs::path store = stores_directory(d_.config) / store_name(home, uid);
  for (const fs::path& each : {directory, store.parent_path(), store})
    if (mkdir(each.c_str(), 0700) != 0 && errno != EEXIST) return system_failure(each);
  std::string error;
  const Hold hold = hold_of(d_.settings.limits, 1);
  const auto groups = d_.groups.make(hold_during_start(hold), &error);
  if (!groups) return failure(error);
  const fs::path unnamed = directory / "starting.sock";
  unlink(unnamed.c_str());
  const Expected<Fd> listener = unix_socket(unnamed, true);
  if (!listener) return failure(listener.error());

  const Ticket token = Ticket::fresh();
  const Fd secret = secret_file(token.to_json().dump());
  std::vector<int> fds{listener->get(), secret.get()};
  std::vector<std::string> words{find_binary("omig-host"),    "serve",
                                 "--listener-fd=3",           "--ticket-fd=4",
                                 "--store=" + store.string(), "--address=" + d_.config.listen.text(),
                                 "--node=" + d_.config.name,  "--home=" + home};
  if (uid) words.push_back(fmt::format("--uid={}", *uid));
  for (const Fd& group : groups->guests) {
    words.push_back(fmt::format("--group-fd={}", 3 + fds.size()));
    fds.push_back(group.get());
  }
  const Children::Started child = d_.children.start(words, fds, -1, false, groups->host);
  if (child.pid < 0) return failure(child.error);

  const std::string socket_name = fmt::format("{}.sock", child.pid);
  const auto own = local_address(d_.config);
  Json record{{"pid", child.pid},  {"address", own.address_text()},
              {"port", own.port},  {"token", hex_encode(token.key.data(), token.key.size())},
              {"home_node", home}, {"socket", socket_name}};
  if (uid) record["uid"] = *uid;
  const std::string text = record.dump(-1, ' ', false, Json::error_handler_t::replace) + "\n";
  const fs::path record_path = directory / fmt::format("{}.json", child.pid);
  auto file = StagedFile::write(record_path, text, StagedFile::Durability::unsynced);
  const bool written = file && rename(unnamed.c_str(), (directory / socket_name).c_str()) == 0 && file->commit();
  Expected<HostPtr> host =
      written ? connect(child.pid, record) : system_failure("cannot write " + record_path.string());
  if (!host) {
    kill(child.pid, SIGKILL);
    unlink(record_path.c_str());
  } else if (hold != hold_during_start(hold)) {
    (*host)->hold_when_ready = hold;
  }
  return host;
}

// The kernel's limits hold for a visit together with the host that works for it, so under them no host is shared.
bool Hosts::fits(const Host& host) const {
  return host.address == d_.config.listen.text() && hold_of(d_.settings.limits, 1) == Hold{};
}

Hosts::HostPtr Hosts::find_for(const std::string& home, uid_t uid) {
  for (const auto& [pid, host] : hosts_)
    if (!host->is_retired && host->home == home && host->uid == uid && fits(*host) && d_.children.running(pid))
      return host;
  return nullptr;
}

Expected<> Hosts::prepare(const Json& request) {
  const std::string home = text_field(request, "home");
  const auto uid = field<uid_t>(request, "uid", 0);
  if (!request.contains("uid") || hold_of(d_.settings.limits, 1) != Hold{} || find_for(home, uid)) return {};
  const Expected<HostPtr> host = start(home, uid);
  if (!host) return failure(host.error());
  return {};
}

// A node of an earlier release does not say whose a guest is that moves on, so that guest gets a host of its own.
awaitable<void> Hosts::pass_source(Fd connection, Ticket ticket, Json request, Json peer) {
  const std::string home = text_field(request, "home");
  const i32 pid = field<i32>(request, "pid", 0);
  std::optional<uid_t> uid;
  if (request.contains("uid")) uid = field<uid_t>(request, "uid", 0);
  Expected<HostPtr> found = uid ? find_for(home, *uid) : nullptr;
  if (!*found) found = start(home, uid);
  if (!found) {
    log("guest {} of {} not received: {}", pid, home, found.error().message);
    co_return;
  }
  const HostPtr host = *found;
  const bool takes_one = !uid || !fits(*host);
  host->used_ms = now_ms();
  host->is_retired = takes_one;
  HostMessage message = source_message(std::move(connection), ticket, request, peer);
  message.head["is_last"] = takes_one;
  co_await send_to(host->socket, std::move(message));
}

void Hosts::note_new_address() {
  constexpr i64 kFollowedWithinMs = 60'000;
  address_is_new_until_ms_ = now_ms() + kFollowedWithinMs;
}

// Another node may just have had this address. The change may be so new that homed has not noticed it.
bool Hosts::may_be_for_another_node(int connection) const {
  const bool is_at_other_address = d_.config.listens_everywhere && local_endpoint(connection) != d_.config.listen;
  return is_at_other_address || now_ms() < address_is_new_until_ms_;
}

// A deputy that comes back takes a record that it cannot open as the final word that its host is gone.
awaitable<void> Hosts::pass_link(Fd connection, std::vector<u8> opening) {
  constexpr i64 kHostsReadyWithinMs = 2'000;
  wire::Hello hello;
  std::memcpy(&hello, opening.data(), sizeof hello);
  const auto is_unready = [](const auto& each) { return !each.second->is_ready; };
  asio::steady_timer timer(d_.io);
  const i64 give_up_ms = now_ms() + kHostsReadyWithinMs;
  LinkRouter::Found found = router_.find(hello, std::span(opening).subspan(sizeof hello), now_ms());
  if (!found.destination && std::ranges::any_of(hosts_, is_unready)) {
    while (std::ranges::any_of(hosts_, is_unready) && now_ms() < give_up_ms) co_await net::pause(timer, kRetryAfter);
    found = router_.find(hello, std::span(opening).subspan(sizeof hello), now_ms());
  }
  if (found.destination) {
    const HostPtr host = hosts_.at(found.destination->host);
    co_await send_to(host->socket, link_message(std::move(connection), found.destination->visit, std::move(opening)));
  } else if (hello.role == wire::Role::resume && found.is_certain && std::ranges::none_of(hosts_, is_unready) &&
             !may_be_for_another_node(connection.get())) {
    const std::vector<u8> refusal(record_bytes(sizeof(wire::Resumed)));
    send(connection.get(), refusal.data(), refusal.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
  }
}

Json Hosts::ended_among(const Json& request) const {
  Json ended = Json::array();
  const auto pids = request.find("pids");
  if (pids != request.end() && pids->is_array() && pids->size() <= kMostEndsAsked)
    for (const Json& pid : *pids)
      if (pid.is_number_unsigned() && router_.has_ended(pid.get<i32>())) ended.push_back(pid);
  return {{"ok", true}, {"pids", std::move(ended)}};
}

awaitable<void> Hosts::listen(HostPtr host) {
  constexpr size_t kMostBytes = 8'192;
  constexpr int kMostAtOnce = 64;  // A host that never pauses must not keep homed from its other work.
  std::vector<char> buffer(kMostBytes);
  for (int count = 0;; ++count) {
    const std::optional<HostMessage> message = HostMessage::receive(host->socket.native_handle(), buffer, MSG_DONTWAIT);
    if (message) take(host, message->head);
    if (!message && errno != EAGAIN) break;
    if (!message)
      co_await host->socket.async_wait(asio::posix::stream_descriptor::wait_read, kCompletion);
    else if (count % kMostAtOnce == kMostAtOnce - 1)
      co_await asio::post(d_.io, asio::use_awaitable);
  }
  forget(*host);
}

// A host has no privileges and serves what others send, so homed takes its word only about its own visits.
void Hosts::take(const HostPtr& host, const Json& message) {
  const std::string op = text_field(message, "op");
  host->used_ms = now_ms();
  if (op == "admit") {
    expect_arrival(d_);
    Json answer = admit(host, message);
    answer["answers"] = field<u64>(message, "question", 0);
    spawn(d_, "answering a host", tell(host, host->socket, std::move(answer)));
  } else if (op == "borrow") {
    spawn(d_, "asking for lent memory", pass_wish(host, message));
  } else if (op == "visit") {
    std::set<i32> pids;
    for (const Json& pid : message.value("pids", Json::array()))
      if (pid.is_number_unsigned()) pids.insert(pid.get<i32>());
    add_visit(*host, message, std::move(pids));
  } else if (const auto visit = field<pid_t>(message, "visit", 0); op == "ended" && host->visits.erase(visit) != 0) {
    router_.remove({host->pid, visit}, now_ms());
    d_.visitors.visit_ended(visit);
  } else if (op == "ready") {
    host->is_ready = true;
    if (const auto hold = std::exchange(host->hold_when_ready, std::nullopt)) d_.groups.hold(host->pid, *hold);
  } else if (op == "retired") {
    host->is_retired = true;
  }
}

// The user is the host's own, so that it cannot speak for another one's guests.
awaitable<void> Hosts::pass_wish(HostPtr host, Json wish) {
  constexpr milliseconds kLimit{2'000};
  wish["uid"] = host->uid.value_or(kNoUser);
  std::optional<Json> answer;
  if (host->home == d_.config.name) {
    answer = d_.hooks.borrow(wish);
  } else if (const cluster::Seen* const home = d_.window.find(host->home)) {
    const Endpoint at = home->entry.endpoint;
    std::string error;
    answer = co_await d_.callers.ask(at, wish, kLimit, &error);
  }
  Json reply = lending::Grant::from_json(answer.value_or(Json::object())).to_json();
  reply["answers"] = field<u64>(wish, "question", 0);
  co_await tell(host, host->socket, std::move(reply));
}

bool Hosts::add_visit(Host& host, const Json& message, std::set<i32> pids) {
  constexpr size_t kMostVisits = 8'192;
  const auto visit = field<pid_t>(message, "visit", 0);
  const std::optional<Token> token = token_in(message);
  if (!token || host.visits.size() >= kMostVisits || !d_.visitors.visit_began(host.pid, visit)) return false;
  host.visits.insert(visit);
  router_.add({host.pid, visit}, *token, std::move(pids));
  return true;
}

Json Hosts::admit(const HostPtr& host, const Json& message) {
  const VisitorKey key{host->home, field<i32>(message, "pid", 0)};
  const uid_t uid = host->uid.value_or(field<uid_t>(message, "uid", 0));
  const u64 rss_bytes = field<u64>(message, "rss_bytes", 0);
  const Json request{
      {"pid", key.pid}, {"home", key.home}, {"uid", uid}, {"rss_bytes", rss_bytes}, {"version", wire::kVersion}};
  d_.visitors.forget_earlier_stay(key);
  Expected<> admitted = admission_(request, message.value("peer", Json()));
  if (admitted && !host->is_retired && !fits(*host)) {
    retire(host);
    admitted = failure(ErrorCode::needs_ticket, fmt::format("the settings of {} have just changed", d_.config.name));
  }
  if (admitted && !add_visit(*host, message, {key.pid}))
    admitted = failure(ErrorCode::not_now, fmt::format("{} has too many guests of this user", d_.config.name));
  if (!admitted) {
    log("refused process {} of {}: {}", key.pid, key.home, admitted.error().message);
    return {{"ok", false}, {"reason", admitted.error().message}, {"code", name_of(admitted.error().code)}};
  }
  d_.visitors.host_started(key, uid, rss_bytes, field<pid_t>(message, "visit", 0), now_ms());
  log("receiving {} of {}: omig-host {}", key.pid, key.home, host->pid);
  const cluster::Seen* const home = d_.window.find(key.home);
  const std::string home_at = key.home == d_.config.name ? d_.config.listen.text()
                              : home != nullptr          ? home->entry.endpoint.text()
                                                         : "";
  return {{"ok", true}, {"mixed_cpus", d_.settings.mixed_cpus}, {"cache", d_.settings.cache}, {"home_at", home_at}};
}

void Hosts::retire(const HostPtr& host) {
  host->is_retired = true;
  spawn(d_, "retiring a host", tell(host, host->socket, {{"op", "retire"}}));
}

void Hosts::forget(const Host& host) {
  router_.remove_host(host.pid);
  for (const pid_t visit : host.visits) d_.visitors.visit_ended(visit);
  for (const char* ending : {"json", "sock"})
    unlink(fmt::format("{}/hosts/{}.{}", d_.config.state_dir, host.pid, ending).c_str());
  hosts_.erase(host.pid);
}

void Hosts::review(i64 now_ms) {
  constexpr i64 kIdleForMs = 60'000;
  constexpr i64 kSweepEveryMs = 30'000;
  d_.visitors.call_hosts_at(local_address(d_.config));
  for (const auto& [pid, host] : hosts_)
    if (!host->is_retired && host->visits.empty() && (now_ms - host->used_ms > kIdleForMs || !fits(*host)))
      retire(host);
  if (now_ms - swept_ms_ < kSweepEveryMs) return;
  swept_ms_ = now_ms;
  sweep_stores();
}

// All stores together get what one may have, in equal shares.
void Hosts::sweep_stores() const {
  const fs::path directory = stores_directory(d_.config);
  std::error_code ignored;
  std::vector<fs::path> stores;
  for (const auto& store : fs::directory_iterator(directory, ignored)) stores.push_back(store.path());
  const auto is_in_use = [](const fs::path& store) {
    return access((store / "files").c_str(), F_OK) == 0 || access((store / "contents").c_str(), F_OK) == 0;
  };
  const auto in_use = static_cast<u64>(std::max<std::ptrdiff_t>(std::ranges::count_if(stores, is_in_use), 1));
  const u64 all_bytes = std::min<u64>(kMostFileBytes, fs::space(directory, ignored).capacity / 4);
  for (const fs::path& store : stores) {
    keep_newest(store / "files", kMostHashes, all_bytes / in_use);
    keep_newest(store / "contents", 4 * kMostHashes, all_bytes / in_use);
    fs::remove_all(store / "by-hash", ignored);  // Only release 0.2.0 has used it.
    keep_newest(store / "file-hashes", kMostHashes, ~0ULL);
  }
}

}  // namespace omig
