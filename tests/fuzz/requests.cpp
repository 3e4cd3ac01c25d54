// SPDX-License-Identifier: Apache-2.0
// homed itself, behind its control socket and inside TLS. The input is a list of requests to a fresh daemon; "from" in
// each says who asks: a "member", a "newcomer", a "user", else root. No request may throw, and only root's may change
// the node. What has to wait stays under way beside the next ones, and the daemon is ended in the middle of it.
#include <sched.h>
#include <sys/mount.h>

#include <filesystem>
#include <fstream>

#include "homed/node/settings.h"
#include "homed/rooms.h"
#include "tests/fuzz/fuzz.h"

void omig::log_line(std::string_view) {}

namespace {

using namespace omig;

// Requests that are granted.
const fuzz::Goals goals{"allow",  "bring", "cluster", "decay",    "enroll",   "expel", "explain", "found", "gossip",
                        "invite", "job",   "leave",   "load_map", "log",      "map",   "nodes",   "offer", "ping",
                        "policy", "ps",    "revoke",  "set",      "settings", "where", "why"};

constexpr const char* kDirectory = "/dev/shm";
constexpr size_t kMostRequests = 8;

// The daemon calls whatever address it is told of, and writes files and cgroups. Here there is no network, and nothing
// is left behind. Before main, for it takes a process with one thread.
[[gnu::constructor]] void shut_in() {
  const uid_t uid = geteuid();
  const gid_t gid = getegid();
  CLAIM(unshare(CLONE_NEWUSER | CLONE_NEWNET | CLONE_NEWNS) == 0);
  std::ofstream("/proc/self/setgroups") << "deny";
  std::ofstream("/proc/self/uid_map") << fmt::format("0 {} 1", uid);
  std::ofstream("/proc/self/gid_map") << fmt::format("0 {} 1", gid);
  for (const char* place : {kDirectory, "/sys/fs/cgroup"}) CLAIM(mount("none", place, "tmpfs", 0, "mode=700") == 0);
  // A real mover or host would outlive its daemon, and write into the next one's directory. This one cannot start.
  CLAIM(std::ofstream("/sys/fs/cgroup/omig-host").good() && setenv("OMIG_LIBEXEC", "/sys/fs/cgroup", 1) == 0);
}

Config configuration() {
  Config config;
  config.state_dir = config.kept_dir = kDirectory;
  config.name = "node1";
  config.id = 1;
  config.listen = *Endpoint::parse("192.0.2.1:7946");
  return config;
}

// The daemon knows one process: this one.
void settle_in(Rooms& rooms) {
  cluster::Membership membership;
  membership.id = rooms.daemon.config.id;
  membership.listen = rooms.daemon.config.listen;
  rooms.peers.follow(membership);
  static const u64 start_ticks = read_stat(getpid())->start_ticks;
  Process& process = rooms.daemon.processes.all()[getpid()];
  process.pid = getpid();
  process.start_ticks = start_ticks;
}

// What no input can know. Process 1 is this one, and the machine's others are not there.
Json completed(Json request, Rooms& rooms) {
  constexpr i32 kNoProcess = 1 << 22;  // PID_MAX_LIMIT
  if (const i32 pid = field<i32>(request, "pid", 0); pid > 0) request["pid"] = pid == 1 ? getpid() : pid | kNoProcess;
  if (text_field(request, "secret") == "invited")
    request["secret"] = invitation_in(rooms.peers.invite(std::chrono::minutes(1), 1))->secret;
  return request;
}

void check(const Json& request, const Json& answer) {
  CLAIM(answer.at("ok").is_boolean());
  goals.reached(text_field(request, "op"), answer["ok"]);
}

awaitable<bool> discard() { co_return true; }

awaitable<void> ask_as(uid_t user, Json body, Rooms& rooms) {
  api::Request request;
  request.body = std::move(body);
  request.asker.uid = request.asker.gid = user;
  request.send_interim = [](const Json&) { return discard(); };
  const Json answer = co_await rooms.control.table().call(request);
  check(request.body, answer);
}

// False: root has asked.
bool ask(const Json& request, Rooms& rooms) {
  const std::string from = text_field(request, "from");
  Json said = completed(request, rooms);
  said.erase("from");
  if (from == "member") {
    check(said, rooms.peers.answer({nullptr, std::string(32, 'a')}, said));
  } else if (from == "newcomer") {
    check(said, rooms.peers.admit(said));
  } else {
    asio::co_spawn(rooms.io, ask_as(from == "user" ? 1000 : 0, said, rooms), [](std::exception_ptr failure) {
      if (failure) std::rethrow_exception(failure);
    });
  }
  rooms.io.poll();
  return from == "member" || from == "newcomer" || from == "user";
}

Json what_is_roots(Rooms& rooms) {
  Daemon& d = rooms.daemon;
  return {answer_settings(d),         rooms.members.tell(),
          d.credentials.generation(), d.credentials.revocations().number,
          d.allowances.contains(0),   text_of(d.processes.all().at(getpid()).job)};
}

void serve(const Json& requests, Rooms& rooms) {
  settle_in(rooms);
  static const Json at_first = what_is_roots(rooms);
  bool only_others = true;
  for (const Json& request : requests)
    if (request.is_object()) only_others &= ask(request, rooms);
  CLAIM(!only_others || what_is_roots(rooms) == at_first);
  CLAIM(cluster::entry_from_json(to_json(own_entry(rooms.daemon))));  // or the others would not hear of it any more
}

}  // namespace

int LLVMFuzzerTestOneInput(const u8* data, size_t bytes) {
  const Json requests = json_from({reinterpret_cast<const char*>(data), bytes});
  if (!requests.is_array() || requests.size() > kMostRequests) return 0;
  // Handed on from daemon to daemon: new ones take longer than all the rest.
  static std::optional<Credentials> spare;
  static Onlooker onlooker(log_line);
  Rooms rooms(configuration(), spare ? *std::exchange(spare, std::nullopt) : Credentials(kDirectory, "node1"), true);
  std::swap(onlooker, rooms.daemon.onlooker);
  serve(requests, rooms);
  std::swap(onlooker, rooms.daemon.onlooker);
  Credentials& used = rooms.daemon.credentials;
  if (used.generation() == 1 && used.revocations().number == 0) spare = std::move(used);
  for (const auto& file : std::filesystem::directory_iterator(kDirectory)) std::filesystem::remove_all(file);
  return 0;
}
