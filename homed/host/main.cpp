// SPDX-License-Identifier: Apache-2.0
// omig-host: the mover at home, or the host on a visited node. Started by homed only.
#include <execinfo.h>
#include <fmt/format.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <sys/resource.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <exception>
#include <optional>

#include "homed/host/host.h"
#include "homed/host/log.h"
#include "homed/host/migrate/depart.h"
#include "homed/host/migrate/mover.h"
#include "lib/mfs/server.h"

namespace {

// A host that crashes takes its guests with it: host.log must at least say where.
void last_words(int number) {
  void* frames[48];
  const int count = backtrace(frames, 48);
  dprintf(2, "omig-host %d: crashed with signal %d at\n", getpid(), number);
  backtrace_symbols_fd(frames, count, 2);
  signal(number, SIG_DFL);
  raise(number);
}

// A ticket's key must not stand in a command line, which everybody can read.
std::optional<omig::Ticket> read_ticket(int fd) {
  char text[512];
  const ssize_t got = read(fd, text, sizeof text);
  close(fd);
  if (got <= 0) return std::nullopt;
  return omig::Ticket::from_json(nlohmann::json::parse(text, text + got, nullptr, false));
}

// Streams free their buffers in bursts, and would fault them in again each time. glibc keeps twice as much as the
// largest block that was freed. mallopt() would stop it from raising that further.
void keep_freed_buffers() {
  constexpr size_t kBurstBytes = 4 << 20;
  void* volatile const block = operator new(kBurstBytes);
  operator delete(block);
}

// Under `ulimit -v` the 64 MiB that glibc reserves for each arena, and 8 MiB for each stack, would leave no room for
// the bytes of calls.
void spare_address_space() {
  constexpr size_t kStackBytes = 1 << 20;
  if (rlimit limit{}; getrlimit(RLIMIT_AS, &limit) != 0 || limit.rlim_cur == RLIM_INFINITY) return;
  mallopt(M_ARENA_MAX, 1);
  pthread_attr_t attributes;
  pthread_attr_init(&attributes);
  pthread_attr_setstacksize(&attributes, kStackBytes);
  pthread_setattr_default_np(&attributes);
  pthread_attr_destroy(&attributes);
}

}  // namespace

int main(int argc, char** argv) {
  signal(SIGPIPE, SIG_IGN);
  omig::host::let_stderr_fail();
  for (const int number : {SIGSEGV, SIGBUS, SIGABRT, SIGFPE, SIGILL}) signal(number, last_words);
  CLI::App app{"omig-host: moves and serves processes. Started by homed; nothing here is for people."};
  app.require_subcommand(1);

  omig::host::MoverOptions mover;
  omig::host::UserRights user;
  int orders_fd = -1;
  CLI::App* move = app.add_subcommand("mover", "sends programs of this node to others, as homed orders");
  move->add_option("--fd", orders_fd, "the socket on which homed's orders come")->required();
  move->add_option("--state-dir", mover.state_dir)->required();
  CLI::Option* uid = move->add_option("--uid", user.uid, "the user whom it becomes");
  uid->needs(move->add_option("--gid", user.gid));
  move->add_option("--group", user.groups);

  // A homed of release 540c51f that is still running after an upgrade starts one process for each move.
  omig::host::DepartOptions depart;
  depart.remote.may_grow_bytes = ~0ull;
  std::string to;
  CLI::App* leave = app.add_subcommand("depart", "a program of this node leaves for another");
  leave->add_option("--pid", depart.pid)->required();
  leave->add_option("--to", to, "A.B.C.D:PORT of the target's homed")->required();
  leave->add_option("--node", depart.to.node, "the target's name")->required();
  leave->add_option("--state-dir", depart.state_dir)->required();
  leave->add_option("--home", depart.home_name, "this node's name");
  leave->add_option("--patience", depart.patience_s, "seconds for which a broken link is made again");
  leave->add_flag("--multipath", depart.multipath, "links are MPTCP, where both nodes have it");
  leave->add_option("--job", depart.job, "what its user said of it");
  leave->add_option("--may-grow", depart.remote.may_grow_bytes, "bytes by which it may grow before it is frozen");
  int ticket_fd = -1;
  leave->add_option("--ticket-fd", ticket_fd, "where the target's ticket can be read")->required();

  omig::host::HostOptions host;
  int listener = -1;
  std::vector<int> groups;
  CLI::App* serve = app.add_subcommand("serve", "serves the guests of one user of one home node");
  serve->add_option("--listener-fd", listener, "the Unix socket at which homed connects")->required();
  serve->add_option("--ticket-fd", ticket_fd, "where a ticket can be read whose key is this host's token")->required();
  serve->add_option("--group-fd", groups, "a cgroup.procs: the guests' cgroup");
  serve->add_option("--store", host.store, "the directory for this user's files")->required();
  serve->add_option("--address", host.address, "A.B.C.D:PORT of this node's homed")->required();
  serve->add_option("--node", host.node, "this node's name")->required();
  serve->add_option("--home", host.home, "the home node's name")->required();
  serve->add_option("--uid", host.uid, "the user at home; without one the host takes a single process");
  CLI::App* exports = app.add_subcommand("export", "serves files to the client at descriptor 3, as homed says at 4");
  CLI11_PARSE(app, argc, argv);

  if (exports->parsed()) return omig::mfs::run_server(omig::Fd(3), omig::Fd(4));
  if (move->parsed()) {
    mover.orders.reset(orders_fd);
    if (uid->count() > 0) mover.user = user;
    return omig::host::run_mover(std::move(mover));
  }

  const auto ticket = read_ticket(ticket_fd);
  if (!ticket) {
    fmt::print(stderr, "omig-host: no ticket\n");
    return 2;
  }
  if (leave->parsed()) {
    const auto endpoint = omig::Endpoint::parse(to);
    if (!endpoint) {
      fmt::print(stderr, "omig-host: bad address {}\n", to);
      return 2;
    }
    depart.to.at = *endpoint;
    depart.to.ticket = *ticket;
    depart.cache_dir = depart.state_dir;
    const auto moved = omig::host::depart(depart);
    fmt::print("{}\n", omig::host::move_report(moved).dump(-1, ' ', false, nlohmann::json::error_handler_t::replace));
    return moved ? 0 : 1;
  }
  host.listener.reset(listener);
  host.token = ticket->key;
  for (const int group : groups) host.groups.emplace_back(group);
  keep_freed_buffers();
  spare_address_space();
  omig::host::run_host(std::move(host));
}
