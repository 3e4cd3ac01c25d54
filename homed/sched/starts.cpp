// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/starts.h"

#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cmath>

#include "homed/node/processors.h"
#include "homed/process/ledger.h"
#include "homed/process/streams.h"
#include "homed/process/system_time.h"
#include "homed/sched/call_forecast.h"
#include "homed/sched/passing_load.h"
#include "homed/sched/run_names.h"
#include "homed/sched/scheduler.h"
#include "homed/sched/visit_review.h"
#include "lib/cluster/explain.h"
#include "lib/cluster/refusal.h"
#include "lib/cluster/short_runs.h"
#include "lib/os/cpu_clock.h"
#include "lib/os/pidfd.h"
#include "lib/os/proc.h"

namespace omig {

namespace {

constexpr u32 kMostPlacing = 16;  // at the same time
constexpr u32 kMostLooks = 20;    // at one that is unknown, until it computes
constexpr std::array kEarlyLooks{milliseconds(30), milliseconds(90)};
constexpr u32 kMostSteps = 40;  // asking and waiting for one process
constexpr i64 kLongestWait_ms = 1'000;  // libomig.so lets a program begin after this.
constexpr i64 kFreshEntry_ms = 1'500;  // A busy node tells its load every second.

bool is_stage(const Process& p) {
  return writes_to_sibling(p.pid, p.parent_pid) || reads_from_sibling(p.pid, p.parent_pid);
}

// A descriptor each, and the others need some too.
size_t most_watched() {
  static const size_t most = [] {
    rlimit files{};
    return getrlimit(RLIMIT_NOFILE, &files) == 0 ? std::min<size_t>(files.rlim_cur / 2, 65'536) : size_t{1'024};
  }();
  return most;
}

bool places_programs(const Daemon& d) {
  return d.config.balance && !d.settings.keeps_own_programs() && d.config.policy->start != cluster::StartRule::home;
}

// Where it starts is not for the policy to say.
bool stays_by_order(const cluster::Job& job) { return job.locked || job.kind == cluster::JobKind::io; }

// Such a script looks busy on a crowded node, but each of its children would come home.
bool mostly_starts_others(const Process& p) {
  constexpr u64 kCpuPerChild_ms = 100;
  return p.where == Where::home && p.moves == 0 && p.children > 1 && p.children * kCpuPerChild_ms > p.cpu_ms;
}

// A new program has no memory yet.
u64 bytes_to_carry(const Process& p) { return p.is_fork ? p.rss_bytes : 0; }

double cpu_ms_of(pid_t pid) { return static_cast<double>(process_cpu_ns(pid).value_or(0)) / 1e6; }

// Python's pools start such a process beside their workers. Sent away like them, it would keep them from its node.
bool is_sleeping_helper(const cluster::Program& run, const cluster::Program* known) {
  constexpr double kLeastLife_ms = 2'000, kMostCpu_ms = 300, kMostShare = 0.04;
  return known != nullptr && known->cpu_ms > 3 * run.cpu_ms && run.life_ms > kLeastLife_ms &&
         run.cpu_ms < std::min(kMostCpu_ms, kMostShare * run.life_ms);
}

// A shell that only starts a command is no exception, however much another of its scripts has computed.
void remember(cluster::Programs& programs, cluster::Program run, const std::string& name, const std::string& variant,
              bool has_had_child) {
  const bool is_wrapper = has_had_child && run.cpu_ms < cluster::kShortestFromQueue_ms;
  if (variant.empty() || variant == name || is_wrapper) return programs.ended(name, run, now_ms());
  if (is_sleeping_helper(run, programs.find(name))) {
    run.demand = run.cpu_ms / run.life_ms;
    return programs.ended_surely(variant, run, now_ms());
  }
  programs.ended_as_variant(name, variant, run, now_ms());
}

void note_calls(const cluster::Calls& calls, cluster::Program* run) {
  run->calls_per_s = calls.waits;
  run->local_calls_per_s = calls.local;
  run->bytes_per_s = calls.bytes;
}

// Returns this node's load as a new program is to be weighed against it.
cluster::NodeLoad home_without(Daemon& d, const Process& p, double demand, double passing_load) {
  cluster::NodeEntry home = own_entry(d, 0);
  home.runnable = std::max(0.0, home.runnable - p.meter.demand());
  const cluster::Program* const known = d.programs.find(p.program);
  const double serving = home.away > 0 ? d.serving.expected_for(known != nullptr ? known->life_ms : 0) : 0;
  if (cluster::has_free_cpu(home.load() + serving / std::min(home.cpus, 1.0), demand, home.cpus)) {
    home.runnable = std::min(home.runnable, std::max(0.0, home.cpus - demand));
    return home;
  }
  const bool is_soon_free = cluster::has_free_cpu(home.load() - passing_load, 1, home.cpus);
  // A start is the cheapest moment to leave, and a queue at home delays the answers to all who are away.
  if (home.away > 0) home.runnable += std::max(cluster::load_of_serving(serving, home.runnable, home.cpus) + 0.5, 0.9);
  // Serving comes in bursts, so it is no reason to join another node's queue and leave a CPU here without work.
  if (is_soon_free) home.runnable = std::min(home.runnable, std::max(home.cpus, 1.0) - 0.1);
  return home;
}

bool has_child(const Daemon& d, pid_t pid) {
  const auto process = d.processes.all().find(pid);
  return process != d.processes.all().end() && process->second.children > 0;
}

// A stage of a pipeline is runnable most of the time too, but it sleeps in between, and away it would wait each time.
// A client may be preempted instead of sleeping, which only balancing measures.
awaitable<bool> turns_out_to_compute(const Daemon& d, pid_t pid, asio::steady_timer& timer) {
  constexpr double kLeastAwake_ms = 3;  // On a crowded node it may not run at all between two looks.
  u64 sleeps = sleeps_of(pid);
  double slept_at_ms = cpu_ms_of(pid);
  for (u32 i = 0; i < kMostLooks; ++i) {
    co_await net::pause(timer, milliseconds(cluster::kAWhile_ms));
    if (!process_cpu_ns(pid) || has_child(d, pid)) break;
    const double cpu_ms = cpu_ms_of(pid);
    if (const u64 now = sleeps_of(pid); std::exchange(sleeps, now) != now) slept_at_ms = cpu_ms;
    if (cpu_ms >= slept_at_ms + kLeastAwake_ms && cpu_ms >= cluster::kShowsByCpu_ms && is_runnable(pid) &&
        !system_time_of(pid).may_be_high())
      co_return !has_own_socket(pid);
  }
  co_return false;
}

// The wait is short, because a CPU at home may become free first.
awaitable<void> await_turn(const Daemon& d, asio::steady_timer& timer) {
  for (int i = 0; i < 6 && d.on_their_way >= kMovesAtOnce; ++i) co_await net::pause(timer, milliseconds(15));
}

}  // namespace

// The exec may be noticed late, so what has been used by now is put down only to a program that was seen computing.
double Starts::Run::cpu_ms_at_exec(pid_t pid) const {
  return so_far.cpu_ms >= cluster::kShowsByCpu_ms ? cpu_ms_of(pid) : earlier_cpu_ms + so_far.cpu_ms;
}

bool Starts::begin_run(pid_t pid, Stage stage) {
  const std::string executable = executable_of(pid);
  if (executable.empty()) return false;
  std::string name = executable;
  const auto process = d_.processes.all().find(pid);
  const bool is_omctl = name.ends_with("/omctl");
  const bool is_fork = process != d_.processes.all().end() && process->second.is_fork;
  name = name_of_run(std::move(name), pid, process != d_.processes.all().end() ? &process->second : nullptr);
  std::string variant;
  if (process != d_.processes.all().end() && !is_fork && wish_of(d_.programs, name) != cluster::StartWish::never) {
    variant = name_of_variant(name, d_.processes.command_of(process->second, now_ms()));
    if (d_.programs.find(variant) != nullptr) name = variant;
  }
  const bool watched = runs_.contains(pid);
  const double earlier_cpu_ms = watched ? runs_.at(pid).cpu_ms_at_exec(pid) : 0;
  if (watched) conclude(pid);  // it has become another program
  const cluster::Program* known = d_.programs.find(name);
  const auto wish =
      is_fork ? cluster::fork_wish(known, cpu_ms_of(pid), process->second.rss_bytes) : wish_of(d_.programs, name);
  if (process != d_.processes.all().end()) {
    process->second.program = name;
    process->second.variant = variant;
    // It runs just now, of course: it has told us so.
    if (known != nullptr && (!is_fork || wish == cluster::StartWish::at_once))
      process->second.meter = cluster::DemandMeter(known->demand);
  }
  const i64 began_ms = now_ms();
  const uid_t uid = process != d_.processes.all().end() ? process->second.uid : 0;
  const bool can_wait = process != d_.processes.all().end() && !is_fork && d_.processes.announcements(pid) > 0;
  const std::string known_as = can_wait ? process->second.name : "";
  if (watched || runs_.size() < most_watched())
    runs_[pid] = {.name = name,
                  .began_ms = began_ms,
                  .uid = uid,
                  .variant = variant,
                  .known_as = known_as,
                  .executable = executable,
                  .stage = stage,
                  .earlier_cpu_ms = earlier_cpu_ms,
                  .earlier_records = ledger_of(d_.config.state_dir, pid, uid).size()};
  if (!watched && runs_.contains(pid)) {
    const int fd = pidfd_of(pid).release();
    if (fd < 0) {
      runs_.erase(pid);  // it has ended
      return false;
    }
    spawn(d_, "watching a program", watch(pid, asio::posix::stream_descriptor(d_.io, fd)));
  }
  d_.coming.add(cluster::coming_weight(known), began_ms, cluster::DecayKind::fast, {});
  // One of ours that starts another program says soon what it is.
  const bool by_hand = d_.placed_by_hand.contains(pid) || is_omctl ||
                       (process != d_.processes.all().end() && stays_by_order(process->second.job));
  if (!places_programs(d_) || by_hand || wish == cluster::StartWish::never || placing_ >= kMostPlacing + held_.size() ||
      (process != d_.processes.all().end() && is_unprofitable(d_, process->second)))
    return false;
  ++placing_;
  if (wish == cluster::StartWish::at_once && can_wait && runs_.contains(pid) && !d_.window.all().empty()) {
    known_.add(known_as, executable);
    runs_.at(pid).placed = std::make_shared<asio::steady_timer>(d_.io, std::chrono::steady_clock::time_point::max());
  }
  spawn(d_, fmt::format("placing {}", pid), place(pid, began_ms, wish == cluster::StartWish::after_a_while));
  return true;
}

awaitable<void> Starts::begin_early(pid_t pid) {
  if (!places_programs(d_) || d_.window.all().empty() || d_.placed_by_hand.contains(pid)) co_return;
  const bool is_loading = co_await early_.await_loader(pid);
  if (!is_loading) co_return;
  // On a busy node its loader would get far while it is examined.
  const bool holds = !cluster::has_free_cpu(own_entry(d_, 0).load(), 1, d_.config.cpus);
  if (holds) early_.hold(pid);
  const bool is_placed = early_.adopt(pid) && begin_run(pid, holds ? Stage::held_in_loader : Stage::loading) &&
                         runs_.contains(pid) && runs_.at(pid).placed;
  if (holds && !is_placed) early_.release(pid);
}

bool Starts::ends_early_loader(pid_t pid) {
  const auto run = runs_.find(pid);
  if (run == runs_.end() || !run->second.is_loading()) return false;
  run->second.stage = Stage::unknown;
  const std::optional<ProcStat> stat = read_stat(pid);
  const Process* const p =
      stat && !d_.processes.has_new_program(pid, *stat) ? d_.processes.look_at(pid, now_ms(), false) : nullptr;
  if (p == nullptr || (p->moves != 0 && !p->has_anchor)) return false;  // It has executed the same program again.
  if (p->where == Where::home && !p->came_home_for.empty()) early_.note_failure(run->second.known_as);
  return true;
}

void Starts::hold_in_loader(pid_t pid) {
  Run& run = runs_.at(pid);
  if (run.stage != Stage::loading || !run.placed) return;
  run.stage = Stage::held_in_loader;
  early_.hold(pid);
}

// A program that could not leave early is placed anew when its constructor announces it.
void Starts::review_stage(pid_t pid, const Run& before, const MoveResult& result) {
  // What it allocates once it has begun is not its loader's.
  if (result.ok && before.stage == Stage::before_main && now_ms() - before.began_ms < kLongestWait_ms)
    early_.note_move_after_loader(before.known_as, before.executable, result);
  const auto run = runs_.find(pid);
  if (result.ok || result.is_targets_fault() || run == runs_.end() || !run->second.is_loading()) return;
  run->second.stage = Stage::unknown;
  early_.release(pid);
  if (result.code != ErrorCode::no_process && !result.busy()) early_.note_failure(before.known_as);
}

awaitable<void> Starts::await_placement(pid_t pid) {
  const auto run = runs_.find(pid);
  if (run == runs_.end()) co_return;
  const std::string name = run->second.name;
  run->second.stage = Stage::before_main;
  if (const std::shared_ptr<asio::steady_timer> placed = run->second.placed) {
    using namespace asio::experimental::awaitable_operators;
    // The time for which it was held in its loader counts too.
    asio::steady_timer rest(d_.io, milliseconds(run->second.began_ms + kLongestWait_ms - now_ms()));
    co_await (placed->async_wait(kCompletion) || rest.async_wait(kCompletion));
  } else if (!is_ever_placed_at_once(d_.programs, name) || !places_programs(d_) || d_.window.all().empty()) {
    known_.remove_if_added_for(run->second.known_as, run->second.executable);
    early_.remove(run->second.known_as, run->second.executable);
  }
  restore_demand(pid);
}

// It has slept for our sake, and is none the less a program that computes and talks to nobody.
void Starts::restore_demand(pid_t pid) {
  const auto process = d_.processes.all().find(pid);
  if (process == d_.processes.all().end() || process->second.where != Where::home) return;
  const cluster::Program* const program = d_.programs.find(process->second.program);
  if (program == nullptr) return;
  process->second.asleep_ms = 0;
  process->second.meter = cluster::DemandMeter(program->demand);
}

void Starts::end_placing(pid_t pid, i64 began_ms) {
  --placing_;
  const auto run = runs_.find(pid);
  if (run == runs_.end() || run->second.began_ms != began_ms) return;
  run->second.placed.reset();
  if (run->second.stage != Stage::held_in_loader || run->second.node != 0) return;
  early_.release(pid);
  restore_demand(pid);
}

void Starts::observe() {
  file_.save_if_due(now_ms());
  std::erase_if(ends_, [](const End& end) { return now_ms() - end.at_ms > kFreshEntry_ms; });
  for (auto& [pid, p] : d_.processes.all())
    if (p.where == Where::home && p.moves != p.moves_when_counted) count_waits(d_, p);
  for (auto& [pid, run] : runs_) {
    const auto it = d_.processes.all().find(pid);
    // One that waits for its place shows nothing of its program.
    if (it == d_.processes.all().end() || run.placed) continue;
    const Process& p = it->second;
    if (p.program != run.name) {  // It has executed another program, which happens at home.
      run.node = 0;
      continue;
    }
    cluster::Program& seen = run.so_far;
    run.moves_cost_ms = p.moves_cost_ms;
    if (!p.has_run && p.where != Where::home) continue;
    if (p.has_run) note_cpu(pid);
    if (p.moves == 0) run.cpu_ms_before_moves = seen.cpu_ms;
    const cluster::Seen* const node = p.where == Where::away ? d_.window.find(p.node) : nullptr;
    if (d_.moving.contains({d_.config.name, pid})) continue;  // It may be frozen, and would seem to want no CPU.
    if (const u32 before = std::exchange(run.node, node != nullptr ? node->entry.id : 0);
        before != 0 && before != run.node)
      run.earlier_visits_ns =
          image::used_elsewhere(ledger_after(d_, pid, run.uid, run.earlier_records), pid).total_ns();
    if (p.where == Where::home && p.cpu_sum.value(now_ms(), p.job.decay, d_.processes.decay) > 0)
      note_calls(calls_lately(d_, p), &seen);
    seen.rss_bytes = std::max(seen.rss_bytes, static_cast<double>(p.rss_bytes));
    if (p.where == Where::home && p.meter.samples() >= 2) seen.demand = run.usual_demand.sample(p.meter.demand());
    if (mostly_starts_others(p)) seen.demand = 0;
  }
}

void Starts::note_cpu(pid_t pid) {
  const auto it = runs_.find(pid);
  if (it == runs_.end()) return;
  it->second.observed = true;
  it->second.so_far.cpu_ms = std::max(it->second.so_far.cpu_ms, cpu_ms_of(pid) - it->second.earlier_cpu_ms);
}

void Starts::conclude(pid_t pid) {
  const auto it = runs_.find(pid);
  if (it == runs_.end()) return;
  cluster::Program& run = it->second.so_far;
  run.life_ms = static_cast<double>(now_ms() - it->second.began_ms);
  // It was too short to be looked at. On a crowded node its end is noticed late, which is no time of its own.
  if (!it->second.observed) run.cpu_ms = std::min(run.life_ms, static_cast<double>(kEarlyLooks.front().count()));
  const std::vector<image::UsageRecord> ledger = ledger_after(d_, pid, it->second.uid, it->second.earlier_records);
  const u64 away_ns = image::used_elsewhere(ledger, pid).total_ns();
  run.cpu_ms += static_cast<double>(away_ns) / 1e6;
  cluster::MoveBalance::Run balance{run.cpu_ms, static_cast<double>(away_ns) / 1e6, it->second.moves_cost_ms};
  if (const auto p = d_.processes.all().find(pid); p != d_.processes.all().end())
    balance.cost_ms = std::max(balance.cost_ms, p->second.moves_cost_ms);
  if (const image::VisitCounts visit = image::last_visit(ledger, pid); visit.cpu_ms > 0) {
    if (balance.cost_ms > 0) balance.cost_ms += 1000 * calls_in(visit).serving_s();
    review_ended_visit(d_, pid, d_.programs.find(it->second.name), visit);
    note_visit(visit, it->second.cpu_ms_before_moves, &run);
  }
  if (it->second.node != 0) ends_.push_back({it->second.node, it->second.demand, now_ms()});
  if (stagger_.ended(pid) && !held_.empty()) held_.begin()->second->cancel();
  file_.note_change();
  d_.processes.churn.note_end(run.cpu_ms, now_ms());
  // A guest that was killed leaves no record of its last visit, and would pass for a sleeper.
  if (it->second.node == 0 || away_ns > it->second.earlier_visits_ns) {
    remember(d_.programs, run, it->second.name, it->second.variant, has_child(d_, pid));
    d_.move_balance.settle(it->second.name, balance, now_ms());
    // Its next runs may all start at once, before the first of them has been seen.
    if (places_programs(d_) && !d_.window.all().empty() &&
        wish_of(d_.programs, it->second.name) == cluster::StartWish::at_once)
      known_.add(it->second.known_as, it->second.executable);
  }
  runs_.erase(it);
}

awaitable<void> Starts::watch(pid_t pid, asio::posix::stream_descriptor end) {
  using namespace asio::experimental::awaitable_operators;
  asio::steady_timer timer(d_.io);
  // Those that will be gone before the next look at all processes are looked at by themselves.
  for (const milliseconds later : kEarlyLooks) {
    if (const auto run = runs_.find(pid); run != runs_.end() && run->second.node != 0) break;  // Its host counts.
    timer.expires_after(later);
    const auto first = co_await (end.async_wait(asio::posix::stream_descriptor::wait_read, kCompletion) ||
                                 timer.async_wait(kCompletion));
    if (first.index() == 0) {
      ended(pid);
      co_return;
    }
    const auto run = runs_.find(pid);
    if (run == runs_.end()) continue;
    // A wrapper is not charged for a program without libomig.so that it has executed since.
    if (const std::string now = executable_of(pid); !now.empty() && now != run->second.executable) continue;
    note_cpu(pid);
    const auto process = d_.processes.all().find(pid);
    if (process == d_.processes.all().end()) continue;
    // Asking costs a tiny program more than the answer could gain, because it is never placed.
    if (run->second.so_far.cpu_ms >= cluster::kShowsByCpu_ms && run->second.node == 0 && process->second.moves == 0)
      note_calls(calls_so_far(d_, process->second), &run->second.so_far);
  }
  co_await end.async_wait(asio::posix::stream_descriptor::wait_read, kCompletion);
  ended(pid);
}

// Not at the next look at all processes only: many short programs, each still counted for a moment, would be a load
// that is not there.
void Starts::ended(pid_t pid) {
  conclude(pid);
  d_.processes.ended(pid);
}

const Process* Starts::still(pid_t pid, i64 began_ms) {
  const auto run = runs_.find(pid);
  if (run == runs_.end() || run->second.began_ms != began_ms) return nullptr;
  if (d_.settings.keeps_own_programs()) return nullptr;  // said meanwhile
  // Its end and homed's own moves show in the table at once, and a move begins with a fresh look.
  const auto known = d_.processes.all().find(pid);
  Process* const p = known != d_.processes.all().end() ? &known->second : nullptr;
  if (p != nullptr && run->second.placed) p->asleep_ms = 0;  // It may be waiting for us.
  const bool here = p != nullptr && !stays_by_order(p->job) && !interactive(*p, now_ms()) && p->where == Where::home &&
                    p->state != 'T' && (p->state != 't' || run->second.stage == Stage::held_in_loader) &&
                    now_ms() >= stay_of(d_.processes.all(), *p).until_ms;
  return here && !d_.moving.contains({d_.config.name, pid}) ? p : nullptr;
}

// A home knows of its own processes sooner than gossip does.
cluster::NodeLoad Starts::load_of(const cluster::Seen& node) {
  cluster::NodeLoad load = load_for_guests(d_, node.entry, d_.config.name);
  load.runnable += std::exchange(load.reserved, 0);
  for (const End& end : ends_)
    if (end.node == load.id && end.at_ms > node.produced_ms) load.runnable = std::max(0.0, load.runnable - end.demand);
  for (const auto& [pid, move] : offers_)
    if (move.target_id == load.id) load.reserved += move.demand;
  return load;
}

cluster::StartView Starts::view_of(const Process& p, const Search& search) {
  d_.processes.discount_waiting_ancestors(p);
  // The end of a process whose run is not watched would show only at the next scan.
  for (auto& [pid, other] : d_.processes.all())
    if (other.meter.demand() > 0 && !runs_.contains(pid) && !process_cpu_ns(pid)) other.meter.forget();
  // A new stage of a pipeline has its program's demand, although it may only be waiting for this very process.
  for (auto& [pid, other] : d_.processes.all())
    if (const auto run = runs_.find(pid); pid != p.pid && other.where == Where::home && other.meter.demand() > 0 &&
                                          run != runs_.end() && !run->second.placed &&
                                          is_on_stream(run->second.name) && is_asleep(pid))
      other.meter.forget();
  cluster::StartView view{.asked = search.asked, .waited_s = search.waited_s, .last_offers = search.last_offers};
  view.job = cluster::start_candidate(d_.programs.find(p.program), p.pid, d_.config.id);
  view.job.rss_bytes = std::max(view.job.rss_bytes, bytes_to_carry(p));
  view.job.kind = p.job.kind;
  if (!runs_.at(p.pid).placed) {  // It has run already, and may be quite unlike its program's other runs.
    const cluster::Calls calls = calls_so_far(d_, p);
    view.job.calls_per_s = std::max(view.job.calls_per_s, calls.waits);
    view.job.local_calls_per_s = std::max(view.job.local_calls_per_s, calls.local);
    view.job.bytes_per_s = std::max(view.job.bytes_per_s, calls.bytes);
  }
  view.links = d_.links;
  const PassingLoad passing(d_);
  view.home = home_without(d_, p, view.job.demand, passing.around(p));
  view.job.unfit = unfit_nodes(d_, {d_.config.name, p.uid, p.pid}, now_ms());
  std::map<u32, double> ours;
  for (const auto& [pid, run] : runs_) ours[run.node] += run.demand;
  for (const auto& [pid, move] : offers_) ours[move.target_id] += move.demand;
  for (const auto& [id, seen] : d_.window.all()) {
    if (!within_reach(d_, seen, now_ms()) || !takes(seen.entry, view.job) || std::ranges::count(search.failed, id) != 0)
      continue;
    cluster::NodeLoad load = passing.discounted(load_of(seen));
    // Of equally full nodes, the one that is ready first is chosen.
    constexpr double kTieBreak = 0.2;
    load.reserved += kTieBreak * static_cast<double>(stagger_.wait_ms(load, now_ms())) / cluster::Stagger::kLongest_ms;
    // A node that our own programs fill need not be asked for a free CPU: we would be the first to know of one.
    const bool is_full = d_.config.policy->start == cluster::StartRule::probe &&
                         now_ms() - seen.produced_ms < kFreshEntry_ms &&
                         std::min(ours[id], load.load()) + view.job.demand > std::max(load.cpus, view.job.demand);
    if (is_full || std::ranges::count(search.asked, id) != 0) view.answers.push_back(load);
    if (is_full) continue;
    view.known.push_back(load);
    view.strangers.push_back(id);
  }
  // If all are, it queues at once. A node whose next program is there already does not idle during a move.
  if (view.known.empty()) view.waited_s = std::max(view.waited_s, d_.config.policy->longest_wait_s);
  if (!view.strangers.empty()) {
    const auto first = static_cast<std::ptrdiff_t>(turn_++ % view.strangers.size());
    std::rotate(view.strangers.begin(), view.strangers.begin() + first, view.strangers.end());
  }
  return view;
}

milliseconds Starts::claim_start(pid_t pid, const cluster::StartView& view, const cluster::StartStep& step) {
  constexpr size_t kMostHeld = 256;
  if (step.kind == cluster::StartStep::Kind::wait) return {};
  const Run& run = runs_.at(pid);
  const cluster::Program* const program = d_.programs.find(run.name);
  if (!run.placed || program == nullptr || d_.config.policy->start != cluster::StartRule::probe) return {};
  const cluster::Seen* const target = d_.window.find(step.offer.target_id);
  const cluster::NodeLoad node = target != nullptr ? load_of(*target) : view.home;
  const i64 now = now_ms();
  const i64 wait_ms =
      std::min(stagger_.wait_ms(node, now), run.began_ms + cluster::Stagger::patience_ms(node, program->cpu_ms) - now);
  // A program may go to sleep in its head start, so those that wait look again: the more seldom, the more they are.
  const i64 next_look_ms = 100 + 50 * std::ssize(held_);
  if (wait_ms > 0 && held_.size() < kMostHeld && !cluster::has_free_cpu(node.load(), 1, node.cpus))
    return milliseconds(std::min(wait_ms, next_look_ms));
  stagger_.started(pid, node, program->cpu_ms, now);
  return {};
}

awaitable<void> Starts::hold(pid_t pid, milliseconds wait) {
  d_.processes.all().at(pid).meter.forget();
  const auto timer = held_[pid] = std::make_shared<asio::steady_timer>(d_.io);
  co_await net::pause(*timer, wait);
  held_.erase(pid);
}

awaitable<bool> Starts::offer(cluster::MoveDecision move, cluster::NodeLoad home, i64 began_ms, Search* search) {
  const VisitorKey key{d_.config.name, move.pid};
  cluster::PlacementState state;
  state.self = home;
  if (const cluster::Seen* target = d_.window.find(move.target_id)) state.others.push_back(load_of(*target));
  const auto name_of = [&](u32 id) { return node_name(d_, id); };
  MoveRecord record = record_of(d_, move, key, "start", cluster::reason_of(move, state, name_of));
  const OnItsWay counted(d_, bytes_to_carry(d_.processes.all().at(move.pid)));
  d_.moving[key] = {MoveFor::load};  // nobody else may pick it meanwhile
  offers_[move.pid] = move;
  const std::string declined = co_await moves_.reserve(move, d_.config.name);
  offers_.erase(move.pid);
  d_.moving.erase(key);
  const cluster::Seen* target = d_.window.find(move.target_id);
  if (declined.empty() && target != nullptr && still(move.pid, began_ms) != nullptr) {
    runs_.at(move.pid).node = move.target_id;
    runs_.at(move.pid).demand = move.demand;
    const cluster::Seen to = *target;
    const Run before = runs_.at(move.pid);
    const MoveResult result = co_await moves_.carry_out(key, to, MoveFor::load);
    review_stage(move.pid, before, result);
    d_.history.add(concluded(std::move(record), result));
    if (const auto run = runs_.find(move.pid); !result.ok && run != runs_.end()) run->second.node = 0;
    charge_departure(d_, move.pid, result);
    if (result.ok || !result.is_targets_fault()) co_return true;
    search->failed.push_back(move.target_id);
  } else if (declined.empty()) {
    moves_.release(key, move.target_id);
  }
  stagger_.ended(move.pid);
  search->asked.push_back(move.target_id);
  if (!move.own_cpu) ++search->last_offers;
  co_return move.urgent;  // that rule would name the same node again
}

awaitable<void> Starts::place(pid_t pid, i64 began_ms, bool wait_a_while) {
  struct Placing {
    Starts& starts;
    pid_t pid;
    i64 began_ms;
    std::shared_ptr<asio::steady_timer> placed;
    ~Placing() {
      starts.end_placing(pid, began_ms);
      if (placed) placed->cancel();
    }
  } const placing{*this, pid, began_ms, runs_.contains(pid) ? runs_.at(pid).placed : nullptr};
  asio::steady_timer timer(d_.io);
  if (wait_a_while) {
    const bool is_worth_placing = co_await turns_out_to_compute(d_, pid, timer);
    if (!is_worth_placing || still(pid, began_ms) == nullptr) co_return;
    // It may have slept at first, and no later sample of it is taken at home.
    cluster::DemandMeter& meter = d_.processes.all().at(pid).meter;
    meter.note_steady_thread();
    runs_.at(pid).so_far.demand = meter.demand();
  }
  Search search;
  for (u32 steps = 0; steps < kMostSteps;) {
    const Process* const p = still(pid, began_ms);
    if (p == nullptr || p->children > 0) co_return;
    // Most pipelines are over before a move has paid, so an untried stage is left to balancing.
    if (!placing.placed && (!is_runnable(pid) || d_.processes.uses_stream(*p) || (steps == 0 && is_stage(*p))))
      co_return;
    if (!placing.placed && steps == 0 && PassingLoad(d_).is_helper(*p)) co_return;
    if (p->is_fork && !has_turn(d_, p->rss_bytes)) co_return;
    const cluster::StartView view = view_of(*p, search);
    const cluster::StartStep step = cluster::next_step(view, d_.incarnation + turn_, *d_.config.policy);
    if (step.kind != cluster::StartStep::Kind::here) hold_in_loader(pid);
    if (step.kind == cluster::StartStep::Kind::offer && d_.on_their_way >= kMovesAtOnce) {
      co_await await_turn(d_, timer);
      continue;
    }
    ++steps;
    if (const milliseconds wait = claim_start(pid, view, step); wait.count() > 0) {
      hold_in_loader(pid);
      co_await hold(pid, wait);
      continue;
    }
    if (step.kind == cluster::StartStep::Kind::here) co_return;
    // A long fork would stay in a wrong queue for seconds, and its parent may only seem busy just now.
    if (p->is_fork && !step.offer.own_cpu && !cluster::is_known_short(view.job)) co_return;
    if (step.kind == cluster::StartStep::Kind::offer) {
      const bool is_over = co_await offer(step.offer, view.home, began_ms, &search);
      if (is_over) co_return;
      continue;
    }
    // No node has its usual memory. libomig.so would let it start after a second anyway, so waiting only delays it.
    if (placing.placed && !step.offer.own_cpu) co_return;
    co_await net::pause(timer, milliseconds(std::max<i64>(1, std::lround(step.wait_s * 1000))));
    search.asked.clear();
    search.last_offers = 0;
    search.waited_s = view.waited_s + step.wait_s;
  }
}

}  // namespace omig
