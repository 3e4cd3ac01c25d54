// SPDX-License-Identifier: Apache-2.0
// The rooms of the daemon and what they share. One thread runs it all: nothing here is locked, and nothing here blocks
// for longer than reading a few files of /proc takes. What may is the onlooker's to read (onlooker.h).
#pragma once

#include <set>
#include <string>
#include <vector>

#include "homed/cluster/secure.h"
#include "homed/cluster/stream.h"
#include "homed/migrate/callbacks.h"
#include "homed/migrate/children.h"
#include "homed/migrate/movers.h"
#include "homed/node/node.h"
#include "homed/process/guest_group.h"
#include "homed/process/guest_limits.h"
#include "homed/process/onlooker.h"
#include "homed/process/permission.h"
#include "homed/process/processes.h"
#include "homed/process/visitors.h"
#include "homed/sched/history.h"
#include "homed/sched/scan_timer.h"
#include "lib/cluster/move_balance.h"
#include "lib/cluster/placement.h"
#include "lib/cluster/programs.h"
#include "lib/cluster/statistics.h"
#include "lib/cluster/unfit.h"
#include "lib/cluster/window.h"
#include "lib/os/log.h"

namespace omig {

struct Config {
  std::string state_dir;
  std::string kept_dir;  // for what outlives a reboot (directories.h)
  std::string name;
  u32 id = 0;
  Endpoint listen;
  bool listens_everywhere = false;  // --listen 0.0.0.0: `listen` is only the address that the others are told
  std::optional<Endpoint> bound;    // With --advertise it listens here, and `listen` is what the others are told.
  std::vector<Endpoint> peers;
  double cpus = 1;                               // usable ones, a quota counts
  double speed = 1;                              // of one; 1 = the reference (speed.h), openMosix' 10000
  bool cpus_given = false, speed_given = false;  // else they are found out (capacity.h)
  double speed_option = 0;                       // --speed; 0: none
  bool foreground = false;
  bool shares_machine = false;                      // with other nodes, whose work is not this one's
  bool balance = true;                              // the scheduler may move processes
  const cluster::Policy* policy = &cluster::kOmig;  // by which rules
  bool policy_given = false;                        // by --policy

  // Returns where homed listens while the other nodes are told to use this address.
  Endpoint bound_for(const Endpoint& advertised) const {
    return bound.value_or(listens_everywhere ? Endpoint{{}, advertised.port} : advertised);
  }
};

// What the node's administrator has told it while it runs (settings.h).
struct Settings {
  bool block = false;       // no guest may arrive
  bool stay = false;        // no process leaves by itself, guests included
  bool lstay = false;       // none of our own does
  bool quiet = false;       // the others are not told our load, so they choose somebody else
  bool mptcp = false;       // links of what leaves from then on use all of the node's networks
  bool mixed_cpus = false;  // guests may see instructions and CPU numbers here that their home lacks
  bool cache = true;        // hosts may answer the calls of this node's processes and guests without their deputies
  bool protect = false;     // This node's processes leave protected, even if their jobs do not ask for it.
  bool protect_guests = false;  // Other homes protect the processes that they send here.
  double speed = 0;         // instead of the measured one; 0: none
  u32 gateways = 0;
  u32 patience_s = 60;  // for how long a broken link between a process of this node and its guest is made again
  cluster::DecaySettings decay;
  Limits limits;
  bool remote_admin = false;               // The administrators of other nodes may drain and configure this one.
  std::string metrics;                     // Where /metrics is served; empty: nowhere.
  std::string notify_command, notify_url;  // Who is told of events; empty: nobody.
  std::string cpu_baseline;                // This is a level of kCpuLevels or "auto"; empty: none.
  bool mfs = true;                         // The directories in mfs_exports are served.
  std::string mfs_exports, dfsa;           // These are directories, separated by colons.
  std::string quota_free;                  // These are mount points, separated by colons.
  // These override the command line once they have been set. What is in force is in Config.
  std::optional<bool> balance;
  const cluster::Policy* policy = nullptr;

  bool keeps_own_programs() const { return stay || lstay; }
};

struct MoveResult;

// How the lower layers reach the lender (homed/lending/lender.h), the monitor (homed/monitor/monitor.h), the exports
// (homed/api/mfs_exports.h) and homed/migrate/stopped_guests.h, which set these at the start.
struct Hooks {
  std::function<Json(const Json& request)> borrow;  // It is asked by a guest whose home is this node.
  std::function<bool(pid_t)> borrows;
  std::function<void(pid_t)> coming_home;
  std::function<void(const VisitorKey&, const std::string& from, const std::string& to)> move_began;
  std::function<void(const VisitorKey&, const MoveResult&)> move_ended;
  // Kills the guests of a visit, and returns them. A stopped deputy would not notice that, so its home continues it.
  std::function<std::vector<VisitorKey>(pid_t visit)> kill_visit;
  std::function<void(Json& answer)> nodes_listed;  // Adds the nodes that are lost.
  // Prepares for these settings. Returns why that is not possible, or an empty string.
  std::function<std::string(const Settings&)> settings_changing;
  std::function<void()> settings_changed = [] {};
  std::function<void(const std::array<u8, 16>& ticket, Fd connection)> serve_exports;
  std::function<void()> end = [] {};  // Ends homed. Only main() sets it.
};

// Only a move for the load may trade a longer pause for less work (migrate/pauses.h).
enum class MoveFor : u8 { request, load, memory, files };

struct MoveUnderWay {
  MoveFor purpose = MoveFor::request;
  u32 target_id = 0;  // It is 0 if the process goes home.
  i64 began_ms = now_ms();
};

struct Daemon {
  Daemon(asio::io_context& io_context, Config configuration, Credentials own)
      : io(io_context),
        config(std::move(configuration)),
        credentials(std::move(own)),
        callers(io, credentials),
        children(io, config.state_dir),
        movers(io, children, config.state_dir),
        processes(onlooker, config.state_dir, geteuid()),
        visitors(io, config.state_dir, config.name),
        groups(config.state_dir),
        history(io) {}

  asio::io_context& io;
  Config config;
  Settings settings;
  std::string settings_not_stored;  // It says why the next homed will not find them, or is empty.
  Credentials credentials;
  Callers callers;
  Children children;
  Movers movers;
  Onlooker onlooker{log_line};
  Processes processes;
  Visitors visitors;
  ScanTimer scan_timer{io};
  Callbacks callbacks;
  cluster::Tokens file_hellos{200};  // per second: each makes homed look at a process
  GuestGroups groups;
  History history;
  cluster::Window window;
  cluster::LoadAverage average;
  std::optional<i64> unbalanced_since_ms;  // Since then each scan has found a queue here beside an idle node.
  double utilisation = 0;                    // capacity.h keeps it
  cluster::Serving serving;
  cluster::OtherWork other_work;             // the same
  Memory memory = memory_now();              // as of the last scan: ten files are read for it
  bool owner_needs_it = false;               // guest_limits.h keeps it: no guests now
  cluster::Programs programs;                // what they did in earlier runs
  cluster::MoveBalance move_balance;         // what their moves gained
  cluster::DecayingSum coming;               // new processes, by the time that they will be there
  cluster::Links links;                      // from here to the others
  cluster::Unfit unfit;                      // those that cannot take who would leave from here
  u32 on_their_way = 0;                      // moves of ours, from the question to the target to the end
  u64 bytes_on_their_way = 0;                // of memory that those carry, but for the huge ones
  u32 huge_on_their_way = 0;                 // of those, for minutes
  struct PeerProblem {
    std::string text;         // This says why a peer cannot be talked to, and is empty if it can.
    bool is_refusal = false;  // The peer runs and can be reached, but turns this node away.
  };
  std::map<Endpoint, PeerProblem> problems;
  u64 incarnation = 0;
  u64 entry_seq = 0;
  // Processes whose move is under way: key is (home name, pid); what they want is no longer counted as load here.
  std::map<VisitorKey, MoveUnderWay> moving;
  std::multiset<pid_t> placed_by_hand;  // their users say where they start (omctl run -n)
  std::set<pid_t> directed_told;        // threads with signals of their own whose hosts are being told
  std::set<uid_t> allowances;           // users who have a deputy.allow (allow.h)
  cluster::NodeActivity activity;            // The monitor keeps it up to date.
  Hooks hooks;
  // The requests of other nodes, by their "op". Each layer adds those that it answers.
  std::map<std::string, std::function<Json(const Peer&, const Json&)>> peer_operations;
};

// Our own entry as of now, with a new sequence number.
cluster::NodeEntry own_entry(Daemon& daemon);
// The same, if serving its processes that are away took so many CPUs.
cluster::NodeEntry own_entry(Daemon& daemon, double serving_cpus);

// Somebody is about to send a process here. A node that was quiet reads its memory anew, and looks more often.
void expect_arrival(Daemon& daemon);

// Returns true if the process is being moved, and the scheduler has asked for that.
bool moves_for_load(const Daemon& daemon, const VisitorKey& key);

// Who it is, to those that refuse it.
cluster::Refused whose(Daemon& daemon, const VisitorKey& key);

// Of a node known here, or ours; else "node N".
std::string node_name(const Daemon& daemon, u32 id);

// Returns the name or number for which a user's text stands. An address becomes its node's name, unless several nodes
// have it.
std::string node_meant_by(const Daemon& daemon, const std::string& given);

bool is_this_node(const Daemon& daemon, const std::string& name_or_id);

// Returns the reason with which a request that names such a node is refused.
std::string unknown_node(const std::string& given);

// No: we cannot talk to that node, whatever others say of it.
bool speaks_with_us(const Daemon& daemon, const cluster::NodeEntry& node);

// Who may tell this node what to do: root and the user whom it serves; nobody else, with the refusal that says so.
bool may_administer(uid_t asker);
Json not_an_administrator(std::string_view what);  // "change its settings"
// Who may order this process or guest about: of ours, whom permission.h says; a guest, who may administer this node.
bool may_command(Daemon& daemon, const VisitorKey& process, const Asker& asker);
inline constexpr const char* kNotYours = "it is another user's process";

// Other users get no stored arguments, which a program may have wiped from its memory since.
std::string without_arguments(const std::string& command);

std::string policy_names();  // "home, openmosix, ...", for messages

// Runs a coroutine on its own; an exception is logged, with what it was doing, instead of ending the daemon.
void spawn(Daemon& daemon, std::string what, awaitable<void> work);

}  // namespace omig
