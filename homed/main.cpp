// SPDX-License-Identifier: Apache-2.0
// homed: one daemon per node. It knows the node's processes, hears of the other nodes, decides who should run where and
// has omig-host carry it out. Its death hurts nobody, and a new one finds everything again.
#include <fcntl.h>
#include <signal.h>
#include <sys/file.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>

#include "homed/cluster/address.h"
#include "homed/cluster/map_file.h"
#include "homed/migrate/notices.h"
#include "homed/node/cache.h"
#include "homed/node/capacity.h"
#include "homed/node/directories.h"
#include "homed/node/node.h"
#include "homed/node/service.h"
#include "homed/node/settings.h"
#include "homed/node/speed.h"
#include "homed/process/allow.h"
#include "homed/process/ledger.h"
#include "homed/rooms.h"
#include "lib/base/node_name.h"
#include "lib/base/paths.h"
#include "lib/cli/command_line.h"
#include "lib/os/cpu_clock.h"
#include "lib/os/error_text.h"

namespace omig {

namespace {

constexpr double kLoadChange = 0.5;  // threads; more than that is told to the others at once

std::string host_name() {
  char name[256] = "";
  gethostname(name, sizeof(name) - 1);
  return name[0] != '\0' ? name : "node";
}

// The command line is wrong: exit status 2.
class UsageError : public std::runtime_error {
 public:
  using std::runtime_error::runtime_error;
};

std::runtime_error failure(const std::string& what) { return std::runtime_error(what + ": " + error_text()); }

Endpoint endpoint_option(const std::string& option, const std::string& text, u16 default_port = cluster::kHomedPort) {
  const auto endpoint = look_up_endpoint(text, default_port);
  if (!endpoint)
    throw UsageError(option + " " + text + " is not an address like 10.0.0.1:7946, nor a known host (homed --help)");
  return *endpoint;
}

// What the command line says.
struct Start {
  Config config;
  cluster::Membership membership;
  bool listen_given = false;
  bool is_service = false;
};

// Id, address and peers as the map has them.
cluster::Membership by_map(const Config& config, const std::string& file, bool listen_given) {
  cluster::Membership membership =
      membership_by(read_map(file), addresses_to_find(config.listen, listen_given), config.listen.port, file);
  if (config.id != 0 && config.id != membership.id)
    throw std::runtime_error(fmt::format("--id {}: in the map {} this machine ({}) is node {}", config.id, file,
                                         membership.listen.address_text(), membership.id));
  return membership;
}

// Exits the process on --help and on mistakes (status 2).
Start parse_options(const cli::Words& words) {
  Config config;
  config.state_dir = own_state_dir();
  config.name = host_name();
  config.id = 0;
  std::string listen = "127.0.0.1";
  std::vector<std::string> peers;
  std::string map, advertised;
  bool no_balance = false;
  bool is_service = false;
  std::string policy(config.policy->name);
  CLI::App app{"omig's daemon: one per node", "homed"};
  app.add_option("--state-dir", config.state_dir, "state directory (default: $OMIG_DIR and its defaults)")
      ->type_name("DIR");
  app.add_option("--name", config.name, "this node's name (default: the host name)")->type_name("NAME");
  app.add_option("--id", config.id, "this node's number, 1..65535 (default: what the map says)")
      ->type_name("ID")
      ->check(CLI::Range(1, 65535));
  app.add_option("--map", map,
                 fmt::format("the cluster's nodes (default: {}, if neither --id nor --peer is given)", kDefaultMap))
      ->type_name("FILE");
  const CLI::Option* listen_option =
      app.add_option("--listen", listen,
                     "HOST[:PORT], where the others reach this node; 0.0.0.0: at all its addresses")
          ->type_name("ADDRESS");
  app.add_option("--advertise", advertised, "HOST[:PORT] that the others are told instead of --listen")
      ->type_name("ADDRESS")
      ->excludes("--map");
  app.add_option(
         "--peer", peers,
         "HOST[:PORT] of another node of its cluster; one is enough, the rest is learned (a new node: omctl join)")
      ->type_name("ADDRESS");
  const CLI::Option* cpus =
      app.add_option("--cpus", config.cpus, "number of CPUs to use (default: affinity and cgroup quota)")
          ->type_name("N")
          ->check(CLI::Range(0.01, 65536.0));
  const CLI::Option* speed =
      app.add_option("--speed", config.speed, "speed of one CPU, 1 = reference (default: measured)")
          ->type_name("S")
          ->check(CLI::Range(0.01, 100.0));
  const CLI::Option* policy_option =
      app.add_option("--policy", policy, "the policy that decides where programs run: " + policy_names())
          ->type_name("POLICY");
  app.add_flag("--foreground", config.foreground, "stay in the foreground, log to stderr");
  app.add_flag("--service", is_service, "stay in the foreground, and tell systemd when it is ready (Type=notify)");
  app.add_flag("--no-balance", no_balance, "move no process automatically, and accept none from other schedulers");
  cli::example(app,
               "  homed --id 1 --listen 10.0.0.1\n  homed --id 2 --listen 10.0.0.2 && omctl join TOKEN\n"
               "  homed --map cluster.map");
  if (const auto end = cli::parse(app, words)) std::exit(*end);
  config.balance = !no_balance;
  config.shares_machine = std::getenv("OMIG_SHARED_MACHINE") != nullptr;
  config.cpus_given = cpus->count() > 0;
  config.speed_given = speed->count() > 0;
  if (config.speed_given) config.speed_option = config.speed;
  config.policy = cluster::policy_named(policy);
  config.policy_given = policy_option->count() > 0;
  if (config.policy == nullptr)
    throw UsageError(fmt::format("--policy {} is unknown; choose one of {} (homed --help)", policy, policy_names()));
  if (config.name.empty() || config.name != printable(config.name))
    throw UsageError("invalid node name \"" + config.name +
                     "\"; give --name a text without control characters (homed --help)");
  config.name = short_node_name(config.name);
  config.listen = endpoint_option("--listen", listen);
  for (const std::string& peer : peers) config.peers.push_back(endpoint_option("--peer", peer));
  if (!map.empty() && !peers.empty())
    throw UsageError(
        fmt::format("--map {} and --peer {} exclude each other; give only one (homed --help)", map, peers.front()));
  if (map.empty() && peers.empty() && config.id == 0) {
    if (access(kDefaultMap, F_OK) != 0)
      throw UsageError(fmt::format("needs --id or a map: there is no {} (homed --help)", kDefaultMap));
    map = kDefaultMap;
  }
  if (!advertised.empty()) {
    if (config.id == 0 || listen_option->count() == 0)
      throw UsageError("--advertise needs --id and --listen (homed --help)");
    config.bound = std::exchange(config.listen, endpoint_option("--advertise", advertised, config.listen.port));
    if (is_wildcard(config.listen))
      throw UsageError("--advertise needs an address that others can reach (homed --help)");
  }
  config.listens_everywhere = is_wildcard(config.listen);
  if (config.listens_everywhere && config.listen.ipv6)
    throw UsageError("--listen [::] needs --advertise with the address that others are to use (homed --help)");
  if (config.listens_everywhere) config.listen = address_to_advertise(config.peers, config.listen.port);
  const bool listen_given = listen_option->count() > 0 && !config.listens_everywhere;
  if (map.empty() && config.id == 0) throw UsageError("--peer needs --id: this node's number (homed --help)");
  cluster::Membership membership;
  if (!map.empty()) {
    membership = by_map(config, map, listen_given);
  } else {
    membership.id = config.id;
    membership.listen = config.listen;
    membership.peers = config.peers;
  }
  return {std::move(config), std::move(membership), listen_given, is_service};
}

void write_pid(int fd) {
  const std::string text = std::to_string(getpid()) + "\n";
  if (ftruncate(fd, 0) != 0 || pwrite(fd, text.data(), text.size(), 0) < 0) log("homed.pid: {}", std::strerror(errno));
}

// Goes to the background. The parent waits until the child is ready (or dead) and exits with its status; the child gets
// the descriptor to report on.
Fd detach(const std::string& dir) {
  int ends[2];
  if (pipe2(ends, O_CLOEXEC) != 0) throw failure("pipe");
  const pid_t pid = fork();
  if (pid < 0) throw failure("fork");
  if (pid > 0) {
    close(ends[1]);
    char ready = 0;
    const bool ok = read(ends[0], &ready, 1) == 1;
    _exit(ok ? 0 : 1);
  }
  close(ends[0]);
  setsid();
  const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
  const int log_fd = open((dir + "/homed.log").c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  if (null < 0 || log_fd < 0) throw failure("cannot write " + dir + "/homed.log");
  dup2(null, 0);
  dup2(null, 1);
  // stderr stays until we are ready: mistakes in the configuration belong on the terminal.
  return Fd(ends[1]);
}

void log_to_file(const std::string& dir) {
  const int log_fd = open((dir + "/homed.log").c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  if (log_fd >= 0) dup2(log_fd, 2);
  if (log_fd > 2) close(log_fd);
}

void now_ready(Fd report, const std::string& dir) {
  if (!report) return;
  log_to_file(dir);
  [[maybe_unused]] const ssize_t put = write(report.get(), "+", 1);
}

void raise_descriptor_limit() {
  rlimit limit{};
  if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return;
  limit.rlim_cur = limit.rlim_max;
  setrlimit(RLIMIT_NOFILE, &limit);
}

awaitable<void> bring_home(Daemon& d, Moves& moves, pid_t pid, std::string reason) {
  cluster::MoveDecision decision;
  decision.pid = pid;
  decision.target_id = d.config.id;
  MoveRecord record = record_of(d, decision, {d.config.name, pid}, "home", std::move(reason));
  if (const auto it = d.processes.all().find(pid); it != d.processes.all().end()) record.from = it->second.node;
  const MoveResult result = co_await moves.migrate(pid, "home", ourselves());
  d.history.add(concluded(std::move(record), result));
}

// Whether others at home have opened memory that a process away has taken along. For each all processes of the machine
// are looked at: that is to take a tenth of the time at most.
class SharedMemory {
 public:
  void review(Daemon& d, Moves& moves) {
    constexpr i64 kEvery_ms = 2'000, kAtOnce_ms = 100, kLongest_ms = 30'000;
    const i64 began_ms = now_ms();
    if (began_ms < rests_until_ms_) return;
    for (auto it = d.processes.all().upper_bound(last_); now_ms() - began_ms < kAtOnce_ms;
         it = d.processes.all().upper_bound(last_)) {
      const bool all = it == d.processes.all().end();
      last_ = all ? 0 : it->first;
      if (all) break;
      if (it->second.where != Where::away || !may_share(d, it->second)) continue;
      const Answer reason = d.onlooker.ask(Question{Look::shared_by_now, last_});
      if (reason && !reason->empty()) spawn(d, "bringing home", bring_home(d, moves, last_, *reason));
    }
    const i64 took_ms = now_ms() - began_ms;
    rests_until_ms_ = began_ms + std::max(last_ == 0 ? kEvery_ms : 0, std::min(10 * took_ms, kLongest_ms));
  }

 private:
  // A process' mappings cannot change while it does not run, so most need to be read only once.
  static bool may_share(Daemon& d, Process& p) {
    const std::optional<u64> cpu_ns = process_cpu_ns(p.pid);
    if (cpu_ns == p.unshared_at_cpu_ns) return false;
    if (d.onlooker.ask(Question{Look::shareable, p.pid, p.answerable}) != "") return true;
    p.unshared_at_cpu_ns = cpu_ns;
    return false;
  }

  pid_t last_ = 0;
  i64 rests_until_ms_ = 0;
};

bool has_anything_run(Daemon& d) {
  return !d.moving.empty() || d.visitors.reserved(now_ms()) > 0 ||
         std::ranges::any_of(d.processes.all(), [](const auto& each) { return each.second.has_run; }) ||
         std::ranges::any_of(d.visitors.all(), [](const auto& each) { return each.second.has_run; });
}

// Looks at our processes and guests, and sees to what follows from it at once.
awaitable<void> keep_watch(Rooms& rooms) {
  Daemon& d = rooms.daemon;
  Moves& moves = rooms.moves;
  size_t remote = 0;
  double told = 0;
  constexpr i64 kSweepEvery_ms = 2'000;
  i64 swept_ms = 0;
  LedgerSweep ledger(d.config.state_dir, std::bind_front(&Starts::is_watching, &rooms.starts));
  SharedMemory shared;
  // To have waited for a silent process is no reason to rest: memory may have run short meanwhile.
  const auto working_time = [&] { return milliseconds(now_ms()) - d.onlooker.waited_in_vain(); };
  milliseconds took{};
  for (;;) {
    co_await d.scan_timer.wait(took, remote, !d.processes.all().empty());
    const milliseconds began = working_time();
    const bool finds_new = !d.processes.can_new_ones_wait(now_ms());
    if (finds_new)
      rooms.control.flush_announcements();
    else
      rooms.control.count_announced_load();
    d.processes.scan(now_ms(), finds_new);
    for (const pid_t pid : d.processes.take_locked_unannounced()) rooms.control.follow_lock(pid);
    tell_ends(d, d.processes.take_ended_away());
    d.visitors.scan(now_ms());
    rooms.peers.hosts().review(now_ms());
    rooms.starts.observe();
    rooms.children.review();
    d.visitors.note_received(descendants_rss_bytes);
    d.memory = memory_now();
    rooms.lender.review();
    rooms.usher.review();
    rooms.warden.review();
    rooms.members.part_from_revoked();
    rooms.monitor.review();
    if (const i64 now = now_ms(); now >= swept_ms + kSweepEvery_ms) {
      swept_ms = now;
      ledger.sweep();
      rooms.members.remember_peers();
      rooms.addresses.review();
      d.groups.sweep();
      d.callbacks.sweep();
      keep_newest(d.config.state_dir + "/file-hashes", kMostHashes, ~0ull);
      for (const char* log : {"/homed.log", "/host.log", "/omdiscd.log"}) keep_short(d.config.state_dir + log);
    }
    shared.review(d, moves);
    // One that has come home may have ended before this scan.
    const auto arrived = [&](const VisitorKey& key) {
      const auto it = d.processes.all().find(key.pid);
      return key.home == d.config.name && (it == d.processes.all().end() || it->second.where == Where::home);
    };
    d.visitors.review_reservations([&](pid_t visit) { return d.visitors.has_visit(visit); }, arrived, now_ms());
    for (auto& [pid, p] : d.processes.all()) {
      // A process that computes away leaves its deputy idle, and so is seldom inspected.
      if (p.where == Where::away && !d.moving.contains({d.config.name, pid}))
        if (const std::optional<UsageLimits> limits = limits_to_tell(p))
          spawn(d, "telling limits", tell_limits(d, pid, {p.host, p.token}, *limits));
      if (!p.inspect) continue;
      const bool traced = p.state == 't';  // which says nothing of a stop
      const u64 stop = p.where != Where::away ? 0 : p.state == 'T' ? stop_number(pid) : traced ? p.stop_told : 0;
      if (stop != 0 && stop != p.stop_told) spawn(d, "telling a stop", tell_stop(d, pid, {p.host, p.token}));
      // A program that blocks SIGCONT and reads it (signalfd) goes on by it, but its guest gets none.
      if (stop == 0 && p.stop_told != 0 && p.where == Where::away)
        spawn(d, "telling that it goes on", tell_go_on(d, pid, {p.host, p.token}));
      p.stop_told = stop;
      if (p.where != Where::away || d.moving.contains({d.config.name, pid})) continue;
      const std::vector<pid_t> tids = list_numbers(proc_file(pid, "task"));
      if (auto changed = scheduling_to_tell(p, tids); !changed.empty())
        spawn(d, "telling a priority", tell_scheduling(d, pid, {p.host, p.token}, std::move(changed)));
      for (const DirectedSignals& pending : directed_signals(pid, tids))
        if (d.directed_told.insert(pending.tid).second)
          spawn(d, "telling a signal", tell_directed(d, pid, {p.host, p.token}, pending));
    }
    if (has_anything_run(d)) d.scan_timer.note_activity();
    rooms.scheduler.review_guests();
    const cluster::NodeEntry own = own_entry(d);
    remote = own.away + own.guests;
    const double load = own.load();
    if (std::abs(load - told) >= std::max(kLoadChange, d.config.cpus / 16)) {
      // How long a queue is can wait for the next regular call.
      if (cluster::has_free_cpu(std::min(load, told), 1, own.cpus)) rooms.peers.hurry();
      told = load;
      rooms.scheduler.poke();
    }
    if (has_queue_beside_idle_node(d, own)) {  // A scan may have shown that a process can move by now.
      d.unbalanced_since_ms = d.unbalanced_since_ms.value_or(now_ms());
      rooms.scheduler.poke();
    } else {
      d.unbalanced_since_ms.reset();
    }
    took = working_time() - began;
  }
}

awaitable<void> end_on_signal(Daemon& d) {
  asio::signal_set signals(d.io, SIGTERM, SIGINT);
  const auto [code, signal] = co_await signals.async_wait(kCompletion);
  log("ending by signal {}; running programs and guests go on", signal);
  d.io.stop();
}

// A homed.pid says that this directory's user has a homed of his own, also while it is started anew (lib/base/paths.h).
// One that has never been ready leaves none.
class FirstPidFile {
 public:
  explicit FirstPidFile(const std::string& dir) : file_(dir + "/homed.pid") {
    if (access(file_.c_str(), F_OK) == 0) keep();
  }
  ~FirstPidFile() {
    if (!file_.empty()) unlink(file_.c_str());
  }
  FirstPidFile(const FirstPidFile&) = delete;
  FirstPidFile& operator=(const FirstPidFile&) = delete;
  void keep() { file_.clear(); }

 private:
  std::string file_;
};

int run(Start start) {
  Config config = std::move(start.config);
  config.state_dir = prepare_state_dir(config.state_dir);
  FirstPidFile first(config.state_dir);
  const Fd lock = lock_directory(config.state_dir);
  const Fd in_use(open(config.state_dir.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  ::flock(in_use.get(), LOCK_SH | LOCK_NB);  // systemd-tmpfiles, which empties /tmp by age, leaves such a one alone
  const KeptDir kept = prepare_kept_dir(config.state_dir, log_line);
  config.kept_dir = kept.path;
  cluster::Membership membership =
      kept_membership(config.kept_dir, std::move(start.membership), start.listen_given && !config.bound);
  if (config.bound && membership.form != cluster::Form::map) membership.listen = config.listen;
  if (is_wildcard(membership.listen)) {  // The first release stored it so.
    config.listens_everywhere = true;
    membership.listen = address_to_advertise(membership.peers, membership.listen.port);
  }
  config.id = membership.id;
  config.listen = membership.listen;
  config.peers = membership.peers;
  Credentials credentials(config.kept_dir, config.name);
  Fd report;
  if (const std::string warning = logout_warning(config.state_dir); !warning.empty()) log_line(warning);
  if (!config.foreground && !start.is_service) report = detach(config.state_dir);
  write_pid(lock.get());
  raise_descriptor_limit();
  signal(SIGPIPE, SIG_IGN);
  umask(077);
  if (!config.cpus_given) config.cpus = usable_cpus();
  if (!config.speed_given) config.speed = cached_speed(config.state_dir, speed_key()).value_or(1);

  KernelFileCache kernel_files;
  kernel_files.keep_reserve();
  Rooms rooms(config, std::move(credentials), start.listen_given);
  Daemon& daemon = rooms.daemon;
  daemon.incarnation = static_cast<u64>(std::chrono::system_clock::now().time_since_epoch() / milliseconds(1));
  daemon.hooks.end = [&rooms] { rooms.io.stop(); };
  restore_settings(daemon);
  restore_allowances(daemon);
  daemon.processes.scan(now_ms());
  daemon.visitors.scan(now_ms());
  rooms.peers.start(membership,
                    membership.form == cluster::Form::map ? std::vector<Endpoint>() : peers_met(config.kept_dir));
  rooms.monitor.start();
  rooms.control.start();
  first.keep();
  spawn(daemon, "watching", keep_watch(rooms));
  spawn(daemon, "scheduling", rooms.scheduler.run());
  spawn(daemon, "looking for our address", rooms.members.return_to_address());
  spawn(daemon, "waiting for an address", rooms.members.wait_for_address());
  spawn(daemon, "measuring", keep_capacity(daemon));
  spawn(daemon, "utilisation", keep_utilisation(daemon));
  spawn(daemon, "signals", end_on_signal(daemon));
  now_ready(std::move(report), config.state_dir);
  if (start.is_service && !notify_ready()) throw failure("cannot tell systemd that homed is ready");
  if (start.is_service && !config.foreground) log_to_file(config.state_dir);
  log("homed {} ({}) at {} for {}, {:.2f} CPUs of speed {:.2f}{}", config.name, config.id, config.listen.text(),
      config.state_dir, config.cpus, config.speed, config.balance ? "" : ", no balancing");
  rooms.io.run();
  rooms.starts.save_programs();
  return 0;
}

}  // namespace

}  // namespace omig

int main(int argc, char** argv) {
  // Whoever started it may have let it inherit a lock, or an end of a pipe, that it would hold for as long as it lives.
  close_range(3, ~0u, 0);
  try {
    if (argc == 2 && std::strcmp(argv[1], "--print-speed") == 0) return omig::print_speed();
    return omig::run(omig::parse_options({argv + std::min(argc, 1), argv + argc}));
  } catch (const omig::UsageError& e) {
    std::fprintf(stderr, "homed: %s\n", omig::printable(e.what()).c_str());
    return omig::cli::kUsageError;
  } catch (const std::exception& e) {
    std::fprintf(stderr, "homed: %s\n", omig::printable(e.what()).c_str());
    return 1;
  }
}
