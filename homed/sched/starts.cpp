// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/starts.h"

#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <climits>
#include <cmath>

#include "homed/node/processors.h"
#include "homed/process/ledger.h"
#include "homed/sched/scheduler.h"
#include "lib/cluster/explain.h"
#include "lib/cluster/refusal.h"
#include "lib/os/proc.h"

namespace omig {

namespace {

constexpr u32 kMostPlacing = 16;  // at the same time
constexpr u32 kMostLooks = 20;    // at one that is unknown, until it computes
constexpr std::array kEarlyLooks{milliseconds(30), milliseconds(90)};
constexpr milliseconds kForTurn{15};
constexpr u32 kMostSteps = 40;  // asking and waiting for one process

std::string program_of(pid_t pid) {
  char path[PATH_MAX];
  const ssize_t length = readlink((proc_file(pid, "exe")).c_str(), path, sizeof(path));
  return length > 0 ? std::string(path, static_cast<size_t>(length)) : "";
}

// A descriptor each, and the others need some too.
size_t most_watched() {
  static const size_t most = [] {
    rlimit files{};
    return getrlimit(RLIMIT_NOFILE, &files) == 0 ? std::min<size_t>(files.rlim_cur / 2, 65'536) : size_t{1'024};
  }();
  return most;
}

// Where it starts is not for the policy to say.
bool stays_by_order(const cluster::Job& job) { return job.locked || job.kind == cluster::JobKind::io; }

bool computes(pid_t pid) {
  const auto stat = read_stat(pid);
  return stat && stat->state == 'R' && main_thread_cpu_ms(pid) >= cluster::kShowsByCpu_ms;
}

}  // namespace

void Starts::announced(pid_t pid) {
  const std::string name = program_of(pid);
  if (name.empty()) return;
  const auto process = d_.processes.all().find(pid);
  const bool watched = runs_.contains(pid);
  if (watched) conclude(pid);  // it has become another program
  const cluster::Program* known = d_.programs.find(name);
  if (process != d_.processes.all().end()) {
    process->second.program = name;
    // It runs just now, of course: it has told us so.
    if (known != nullptr) process->second.meter = cluster::DemandMeter(known->demand);
  }
  const i64 began_ms = now_ms();
  if (watched || runs_.size() < most_watched()) runs_[pid] = {name, began_ms, {}};
  if (!watched && runs_.contains(pid)) {
    const int fd = static_cast<int>(syscall(SYS_pidfd_open, pid, 0));
    if (fd < 0) {
      runs_.erase(pid);  // it has ended
      return;
    }
    spawn(d_, "watching a program", watch(pid, asio::posix::stream_descriptor(d_.io, fd)));
  }
  d_.coming.add(cluster::coming_weight(known), began_ms, cluster::DecayKind::fast, {});
  const auto wish = cluster::start_wish(known);
  // One of ours that starts another program says soon what it is.
  const bool by_hand = d_.placed_by_hand.contains(pid) || name.ends_with("/omctl") ||
                       (process != d_.processes.all().end() && stays_by_order(process->second.job));
  if (!d_.config.balance || d_.settings.stay || d_.settings.lstay || by_hand ||
      d_.config.policy->start == cluster::StartRule::home || wish == cluster::StartWish::never ||
      placing_ >= kMostPlacing)
    return;
  ++placing_;
  if (wish == cluster::StartWish::at_once && runs_.contains(pid) && !d_.window.all().empty()) {
    known_.set(pid, true);
    runs_.at(pid).placed = std::make_shared<asio::steady_timer>(d_.io, std::chrono::steady_clock::time_point::max());
  }
  spawn(d_, fmt::format("placing {}", pid), place(pid, began_ms, wish == cluster::StartWish::after_a_while));
}

awaitable<void> Starts::await_placement(pid_t pid) {
  const auto run = runs_.find(pid);
  if (run == runs_.end()) co_return;
  const std::string name = run->second.name;
  if (const std::shared_ptr<asio::steady_timer> placed = run->second.placed)
    co_await placed->async_wait(kCompletion);
  else if (cluster::start_wish(d_.programs.find(name)) != cluster::StartWish::at_once || !d_.config.balance)
    known_.set(pid, false);
  // It has slept for our sake, and is none the less a program that computes and talks to nobody.
  const auto process = d_.processes.all().find(pid);
  const cluster::Program* const program = d_.programs.find(name);
  if (process == d_.processes.all().end() || process->second.where != Where::home || program == nullptr) co_return;
  process->second.asleep_ms = 0;
  process->second.meter = cluster::DemandMeter(program->demand);
}

// At home only reads and writes can be counted, and the caches answer most of those on another node. Away, the deputy
// sleeps once for each call that reaches it.
void Starts::note_calls(Run& run, const Process& p) const {
  constexpr double kShareSentHome = 0.1;
  if (p.where == Where::away) {
    run.so_far.was_away = true;
    run.calls_away = p.calls - std::min(p.calls, run.sleeps_at_home);
    run.bytes_away = p.bytes - std::min(p.bytes, run.bytes_at_home);
  } else if (!run.so_far.was_away) {
    // As it would be with a CPU to itself.
    const double cpu = std::clamp(p.cpu_per_s, cluster::kLeastCpu_per_s, 1.0);
    run.so_far.calls_per_s = (d_.settings.cache ? kShareSentHome : 1) * p.calls_per_s / cpu;
    run.so_far.bytes_per_s = p.bytes_per_s / cpu;
    run.bytes_at_home = p.bytes;
    if (p.has_run) run.sleeps_at_home = sleeps_of(p.pid);
  }
}

void Starts::observe() {
  for (auto& [pid, run] : runs_) {
    const auto it = d_.processes.all().find(pid);
    if (it == d_.processes.all().end()) continue;
    const Process& p = it->second;
    cluster::Program& seen = run.so_far;
    note_calls(run, p);
    if (p.has_run) note_cpu(pid);
    seen.rss_bytes = std::max(seen.rss_bytes, static_cast<double>(p.rss_bytes));
    if (p.where == Where::home && p.meter.samples() >= 2) seen.demand = p.meter.demand();
  }
}

void Starts::note_cpu(pid_t pid) {
  const auto it = runs_.find(pid);
  if (it == runs_.end()) return;
  it->second.observed = true;
  it->second.so_far.cpu_ms = std::max(it->second.so_far.cpu_ms, main_thread_cpu_ms(pid));
}

void Starts::conclude(pid_t pid) {
  const auto it = runs_.find(pid);
  if (it == runs_.end()) return;
  cluster::Program& run = it->second.so_far;
  run.life_ms = static_cast<double>(now_ms() - it->second.began_ms);
  // It was too short to be looked at. On a crowded node its end is noticed late, which is no time of its own.
  if (!it->second.observed) run.cpu_ms = std::min(run.life_ms, static_cast<double>(kEarlyLooks.front().count()));
  const auto away_ms = static_cast<double>(ledger_cpu_ms(d_.config.state_dir, pid));
  run.cpu_ms += away_ms;
  run.was_away = run.was_away && away_ms > 0;
  if (run.was_away) {
    run.calls_per_s = 1000 * static_cast<double>(it->second.calls_away) / away_ms;
    run.bytes_per_s = 1000 * static_cast<double>(it->second.bytes_away) / away_ms;
  }
  d_.programs.ended(it->second.name, run, now_ms());
  runs_.erase(it);
}

awaitable<void> Starts::watch(pid_t pid, asio::posix::stream_descriptor end) {
  using namespace asio::experimental::awaitable_operators;
  asio::steady_timer timer(d_.io);
  // Those that will be gone before the next look at all processes are looked at by themselves.
  for (const milliseconds later : kEarlyLooks) {
    timer.expires_after(later);
    const auto first = co_await (end.async_wait(asio::posix::stream_descriptor::wait_read, kCompletion) ||
                                 timer.async_wait(kCompletion));
    if (first.index() == 0) {
      ended(pid);
      co_return;
    }
    note_cpu(pid);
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
  if (d_.settings.stay || d_.settings.lstay) return nullptr;  // said meanwhile
  Process* p = d_.processes.look_at(pid, now_ms());
  if (p != nullptr && run->second.placed) p->asleep_ms = 0;  // It may be waiting for us.
  const bool here = p != nullptr && !stays_by_order(p->job) && !interactive(*p, now_ms()) && p->where == Where::home &&
                    p->state != 'T' && p->state != 't';
  return here && !d_.moving.contains({d_.config.name, pid}) ? p : nullptr;
}

cluster::StartView Starts::view_of(const Process& p, const cluster::Program* program) {
  cluster::StartView view;
  view.job = cluster::start_candidate(program, p.pid, d_.config.id);
  view.job.kind = p.job.kind;
  view.links = d_.links;
  view.home = own_entry(d_);
  view.home.runnable = std::max(0.0, view.home.runnable - p.meter.demand());
  // A start is the cheapest moment to leave, so a home that serves others does not keep a program for a tie.
  if (cluster::load_of_serving(d_.serving.recent(), 0, view.home.cpus) > 0) view.home.runnable += 0.5;
  view.job.unfit = unfit_nodes(d_, {d_.config.name, p.uid, p.pid}, now_ms());
  for (const auto& [id, seen] : d_.window.all()) {
    if (!within_reach(d_, seen, now_ms()) || !takes(seen.entry, view.job)) continue;
    view.known.push_back(load_for_guests(d_, seen.entry, d_.config.name));
    view.strangers.push_back(id);
  }
  if (!view.strangers.empty()) {
    const auto first = static_cast<std::ptrdiff_t>(turn_++ % view.strangers.size());
    std::rotate(view.strangers.begin(), view.strangers.begin() + first, view.strangers.end());
  }
  return view;
}

awaitable<void> Starts::place(pid_t pid, i64 began_ms, bool wait_a_while) {
  struct Placing {
    Starts& starts;
    pid_t pid;
    i64 began_ms;
    std::shared_ptr<asio::steady_timer> placed;
    ~Placing() {
      --starts.placing_;
      const auto run = starts.runs_.find(pid);
      if (run != starts.runs_.end() && run->second.began_ms == began_ms) run->second.placed.reset();
      if (placed) placed->cancel();
    }
  } const placing{*this, pid, began_ms, runs_.contains(pid) ? runs_.at(pid).placed : nullptr};
  const VisitorKey key{d_.config.name, pid};
  asio::steady_timer timer(d_.io);
  for (u32 i = 0; wait_a_while && i < kMostLooks && (i == 0 || !computes(pid)); ++i)
    co_await net::pause(timer, milliseconds(cluster::kAWhile_ms));
  const Process* p = still(pid, began_ms);
  if (p == nullptr || (wait_a_while && !computes(pid))) co_return;
  const std::string name = runs_.at(pid).name;
  cluster::StartView view = view_of(*p, d_.programs.find(name));
  for (u32 i = 0; i < kMostSteps; ++i) {
    while (d_.on_their_way >= kMovesAtOnce) {
      co_await net::pause(timer, kForTurn);
      p = still(pid, began_ms);
      if (p == nullptr || (wait_a_while && !computes(pid))) co_return;
      view = view_of(*p, d_.programs.find(name));
    }
    const cluster::StartStep step = cluster::next_step(view, d_.incarnation + turn_, *d_.config.policy);
    if (step.kind == cluster::StartStep::Kind::here) co_return;
    if (step.kind == cluster::StartStep::Kind::wait) {
      co_await net::pause(timer, milliseconds(std::max<i64>(1, std::lround(step.wait_s * 1000))));
    } else {
      cluster::PlacementState state;
      state.self = view.home;
      if (const cluster::Seen* target = d_.window.find(step.offer.target_id))
        state.others = {load_for_guests(d_, target->entry, d_.config.name)};
      const auto name_of = [&](u32 id) { return node_name(d_, id); };
      MoveRecord record = record_of(d_, step.offer, key, "start", cluster::reason_of(step.offer, state, name_of));
      const OnItsWay counted(d_, 0);  // it has no memory yet
      d_.moving[key] = now_ms();      // nobody else may pick it meanwhile
      const std::string declined = co_await moves_.reserve(step.offer, d_.config.name);
      d_.moving.erase(key);
      const cluster::Seen* target = d_.window.find(step.offer.target_id);
      if (declined.empty() && target != nullptr && still(pid, began_ms) != nullptr) {
        const cluster::Seen to = *target;
        const MoveResult result = co_await moves_.carry_out(key, to);
        d_.history.add(concluded(std::move(record), result));
        const bool targets_own = result.target_failed() || cluster::unfit_for(result.code) != cluster::UnfitFor::nobody;
        if (result.ok || !targets_own) co_return;
        target = nullptr;  // The next node is asked, and this one is not among the last resorts.
      }
      if (step.offer.urgent) co_return;  // that rule would name the same node again
      view.asked.push_back(step.offer.target_id);
      std::erase_if(view.answers, [&](const cluster::NodeLoad& old) { return old.id == step.offer.target_id; });
      if (target != nullptr) view.answers.push_back(load_for_guests(d_, target->entry, d_.config.name));
      if (!step.offer.own_cpu) ++view.last_offers;
    }
    p = still(pid, began_ms);
    if (p == nullptr) co_return;
    if (step.kind == cluster::StartStep::Kind::wait) {
      const double waited_s = view.waited_s + step.wait_s;
      view = view_of(*p, d_.programs.find(name));
      view.waited_s = waited_s;
    }
  }
}

}  // namespace omig
