// SPDX-License-Identifier: Apache-2.0
// The guests that visit this node. Their hosts are found by the files in hosts/ (so a restarted homed finds them again)
// and asked; what the scheduler needs to know about their wish to run is sampled from /proc like that of native ones.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "homed/migrate/commander.h"
#include "homed/migrate/reservations.h"
#include "homed/process/proc.h"
#include "lib/cluster/away_cost.h"
#include "lib/cluster/job.h"
#include "lib/cluster/load.h"
#include "lib/cluster/memory.h"

namespace omig {

struct Visitor {
  i32 pid = 0;          // at home
  std::string home;     // name of its home node
  pid_t host_pid = 0;   // its omig-host
  pid_t visit = 0;      // see Visitors::foreign_visits()
  pid_t local_pid = 0;  // as this node sees it; 0: its host did not say (then demand follows from CPU time)
  u32 threads = 1;
  u64 cpu_ms = 0;
  double usual_cpu_ms = 0;  // See cluster::Candidate.
  u64 rss_bytes = 0;
  cluster::GrowthMeter growth;
  u64 calls = 0, call_bytes = 0;
  u64 calls_local = 0, home_wait_ms = 0;
  cluster::Lag::Totals totals;  // These leave out its page faults, and its first misses.
  u64 first_misses = 0;         // With these it has filled its caches after its arrival.
  u64 misses = 0;
  i64 loads_until_ms = 0;  // Until then its sleeps are taken to be waits for files.
  bool is_loading = false;  // It waits for the file layer, which can take longer than that.
  bool is_stopped = false;  // A signal has stopped it, which /proc does not tell from a stop at a fault.
  std::optional<i64> home_full_ms;  // Its home was last seen without a free CPU then.
  cluster::Lag lag;
  double calls_per_s = 0;
  double bytes_per_s = 0;  // by those calls
  double cpu_per_s = 1;    // as calls_per_s: lately; until it is known it is taken to have a CPU
  std::string command;
  uid_t uid = 0;                      // at home
  u64 since_ms = 0;                   // how long it has been here
  u64 image_bytes = 0, image_us = 0;  // of the last image of it that home got from here
  bool image_holds = true;
  bool borrows = false;  // It is lent pages of shared memory, so it is a guest even on its home node.
  u32 moves = 1;
  i64 listed_ms = 0;  // our clock, when its host last told about it
  cluster::DemandMeter meter;
  i64 sampled_ms = 0;
  u64 runnable_ns = 0;       // Its first thread had run or waited for a CPU this long at the last sample.
  u64 asleep_at_cpu_ns = 0;  // its CPU time when it was last seen asleep; 0: it was not
  bool has_run = true;  // It may have run between the last two scans.
  i64 barred_until_ms = 0;
  std::string refusal;
  u32 refusals = 0;
  std::optional<u64> cpu_ms_at_notice;  // when it was first to go home for a limit that it is still against
  cluster::Job job;                     // as its home says, and its host keeps it
};

// What all guests of this node have done. None of these ever falls while homed runs.
struct GuestTotals {
  u64 calls_local = 0, calls_home = 0, home_wait_ms = 0, cache_hits = 0, cache_misses = 0;
};
Json to_json(const GuestTotals& totals);

// Those that are here, and the places of those that will be.
class Visitors : public Reservations {
 public:
  Visitors(asio::io_context& io, std::string state_dir, std::string own_name);

  // Asks every host for its guests, then samples. Called often; hosts are asked at most twice a second.
  void scan(i64 now_ms);
  // Hosts are reached through homed's own port, which may be at another address than when they started.
  void call_hosts_at(const Endpoint& own);
  // Asks every host now and waits for the answers.
  awaitable<void> refresh();
  // Asks the hosts that have a visit of which no guest is listed yet, and waits for their answers for a bounded time.
  awaitable<void> list_arrivals();
  std::map<VisitorKey, Visitor>& all() { return visitors_; }
  const std::map<VisitorKey, Visitor>& all() const { return visitors_; }
  std::vector<VisitorKey> find(i32 pid) const;
  const HostAddress* host_of(pid_t host_pid) const;
  const GuestTotals& totals() const { return totals_; }

  // A visit is a guest that has arrived and its descendants. It is named by the pid of its sandbox' init. A host of an
  // earlier release has one visit, and a silent host any number; their own pids stand for those.
  // This leaves out the visits of this node's own processes, which borrow memory and are at home already.
  std::vector<pid_t> foreign_visits() const;
  // Returns why guests of other nodes may be here that are not listed, or an empty text.
  std::string why_list_is_incomplete() const;
  bool has_visit(pid_t visit) const { return visits_.contains(visit); }
  // Returns false if that is no pid, or another host's visit.
  bool visit_began(pid_t host_pid, pid_t visit);
  void visit_ended(pid_t visit);
  // This process is about to arrive, so nothing counts that is left of an earlier stay or attempt.
  void forget_earlier_stay(const VisitorKey& key);
  // Guests of that visit go home to fork, as long as this is said again every few seconds.
  void close_visit(pid_t visit);
  // A guest whose visit has so many others goes home to fork. Zero means no limit.
  void set_most_children(u32 count) { most_children_ = count; }
  // Kills its guests, which are returned. For their homes it is a lost visit.
  std::vector<VisitorKey> end_visit(pid_t visit);

  std::map<VisitorKey, uid_t> just_arriving() const;

 private:
  struct Host {
    HostAddress address;
    std::shared_ptr<HostLine> line;  // for the question that is asked again and again
    bool asking = false;
    std::set<pid_t> to_close;    // with the next question
    bool has_one_visit = false;  // it is of an earlier release
    bool is_own = false;         // It serves this node's own processes.
    bool has_answered = false;   // the last question; if not, the next one is for all its guests
    i64 asked_ms = 0;
    GuestTotals totals;  // as it has last told them
  };
  void find_hosts();
  static bool is_silent(const Host& host);
  void take_guest(pid_t host_pid, const Json& guest, i64 now_ms);
  awaitable<void> ask(pid_t host_pid);
  bool take_list(pid_t host_pid, const Json& answer, i64 now_ms);
  void sample(Visitor& v, i64 now_ms);

  asio::io_context& io_;
  std::string directory_;
  std::string own_name_;
  std::map<pid_t, Host> hosts_;
  std::map<pid_t, pid_t> visits_;  // their hosts
  std::map<VisitorKey, Visitor> visitors_;
  GuestTotals totals_;
  u32 most_children_ = 0;
  i64 found_ms_ = 0;
};

}  // namespace omig
