// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/scheduler.h"

#include <algorithm>
#include <cmath>
#include <set>

#include "homed/node/processors.h"
#include "homed/sched/call_forecast.h"
#include "homed/sched/passing_load.h"
#include "lib/cluster/explain.h"
#include "lib/cluster/short_runs.h"

namespace omig {

namespace {

constexpr i64 kTick_ms = 1'000;
constexpr i64 kSoonest_ms = 200;  // between two decisions, however much news there is
constexpr i64 kBarAfterNoPlace_ms = 700;
constexpr i64 kHandsOutWork_ms = 5'000;
constexpr i64 kShortVisit_ms = 10'000;

bool mostly_waits(const Daemon& d, double calls_per_s, u32 home_id) {
  return calls_per_s * d.links.call_s(home_id) > 0.5;
}

// Most of a compiler's resident memory may be its libraries, which the target has.
void measure_progress(pid_t pid, u64 cpu_ms, double usual_cpu_ms, cluster::Candidate* c) {
  constexpr u64 kSentAtOnceBytes = 16 << 20;
  c->cpu_ms = static_cast<double>(cpu_ms);
  c->usual_cpu_ms = usual_cpu_ms;
  if (c->demand >= cluster::kMinDemand && (cluster::is_known_short(*c) || c->rss_bytes > kSentAtOnceBytes))
    c->anonymous_bytes = anonymous_bytes_of(pid);
}

// The whole job waits for the process that starts its programs or feeds its workers, however busy that looks on a
// crowded home.
bool hands_out_work(Daemon& d, const Process& p, i64 now) {
  const auto is_child = [&](const auto& other) { return other.second.parent_pid == p.pid; };
  if (p.children > 0 && p.is_steady && p.forked_ms < p.sampled_ms && now - p.forked_ms < kHandsOutWork_ms &&
      std::ranges::none_of(d.processes.all(), is_child))
    return false;  // It has run a few commands before its own work.
  if (p.children <= 1) return p.children == 1 && now - p.forked_ms < kShown_ms;  // More may follow.
  if (now - p.forked_ms < kHandsOutWork_ms) return true;
  const auto is_child_away = [&](const auto& other) {
    return is_child(other) && other.second.where == Where::away;
  };
  return p.has_run && !p.is_steady && std::ranges::count_if(d.processes.all(), is_child_away) > 1;
}

// A new guest keeps its share while it sleeps, and as the oldest of its visit a parent would be the first to move on.
bool waits_for_new_children(Daemon& d, const Visitor& v) {
  if (v.asleep_at_cpu_ns == 0 || v.meter.demand() < cluster::kMinDemand) return false;
  return std::ranges::any_of(d.visitors.all(), [&](const auto& each) {
    return each.second.visit == v.visit && each.second.since_ms < std::min<u64>(v.since_ms, kHandsOutWork_ms);
  });
}

// A node that idles between two programs of a build has its next one sooner than this.
bool is_lastingly_unbalanced(const Daemon& d, i64 now) {
  constexpr i64 kLasting_ms = 450;
  return now - d.unbalanced_since_ms.value_or(now) >= kLasting_ms;
}

const char* text_of(Stay::Reason reason) {
  return reason == Stay::Reason::calls         ? "made system calls"
         : reason == Stay::Reason::checkpoints ? "needed checkpoints"
                                               : "used shared memory";
}

constexpr const char* kBeingMoved = "it is being moved";
constexpr const char* kBarred = "its last move has failed or was refused (omctl log), and is tried again later";
constexpr const char* kKept = "its node is set to keep its processes";

// Returns null if nothing keeps the process at home just now.
const char* why_not_now(Daemon& d, const Process& p, i64 now) {
  if (p.is_being_gathered || d.moving.contains({d.config.name, p.pid})) return kBeingMoved;
  if (p.state == 'T' || p.state == 't') return "it is stopped";
  if (is_young_stage(p)) return "it is part of a pipeline that has only just started";
  if (now < p.barred_until_ms) return kBarred;
  if (now < stay_of(d.processes.all(), p).until_ms) return "it or a sibling has been slower away than at home";
  // A shell that was seen running for its first moment is none the less one that mostly waits.
  // On a crowded node that moment is long. One that computes for longer than usual runs another script.
  if (static_cast<i64>(p.age_ms) < kShown_ms &&
      cluster::is_expected_to_wait(d.programs.find(p.program), static_cast<double>(p.cpu_ms)))
    return "it has only just started, and is expected to wait more than it computes";
  return hands_out_work(d, p, now) ? "it starts or feeds other programs, which would all wait for it" : nullptr;
}

cluster::Candidate candidate_of(Daemon& d, const Process& p, i64 now) {
  cluster::Candidate c;
  c.pid = p.pid;
  c.home_id = d.config.id;
  c.demand = p.meter.demand();
  c.samples = p.meter.samples();
  c.age_ms = static_cast<i64>(p.age_ms);
  c.resident_ms = p.since_ms == 0 ? c.age_ms : now - p.since_ms;
  // A visit that has paid for its moves is no reason to stay. The way out and back counts as one move.
  c.moves = p.moves - std::min(p.moves, p.paid_moves + 1);
  c.rss_bytes = p.rss_bytes;
  c.growth_per_s = p.growth.bytes_per_s();
  c.busy_ms = c.age_ms - p.discounted_ms;
  c.recent_cpus = p.recent_cpus;
  const cluster::Program* known = d.programs.find(p.program);
  foresee_calls(d, p, known, &c);
  measure_progress(p.pid, p.cpu_ms, cluster::lasting_cpu_ms(known), &c);
  c.unfit = unfit_nodes(d, {d.config.name, p.uid, p.pid}, now);
  c.interactive = interactive(p, now);
  c.locked = p.job.locked;
  c.kind = p.job.kind;
  c.threads = p.threads;
  c.is_unprofitable = is_unprofitable(d, p);
  c.obstacle = why_not_now(d, p, now);
  return c;
}

// A borrower's calls fetch pages, which it would have to do again wherever it went.
// Those that fill the caches linger in the rates, so at first they count only if they take most of its time.
bool do_calls_count(const Daemon& d, const Visitor& v, u32 home_id) {
  return !v.borrows &&
         (static_cast<i64>(v.since_ms) >= 2 * cluster::kWarmUp_ms || mostly_waits(d, v.calls_per_s, home_id));
}

cluster::Candidate candidate_of(Daemon& d, const VisitorKey& key, const Visitor& v, i64 now) {
  cluster::Candidate c;
  c.pid = v.pid;
  const cluster::Seen* home = d.window.find(v.home);
  c.home_id = home == nullptr ? 0 : home->entry.id;
  c.demand = v.meter.demand();
  c.samples = v.meter.samples();
  c.age_ms = static_cast<i64>(v.since_ms);
  c.resident_ms = static_cast<i64>(v.since_ms);
  constexpr u32 kMovesToBorrow = 2;  // It has gone home and left again, which the scheduler has not chosen.
  c.moves = std::max(1u, v.moves - (v.borrows ? std::min(v.moves, kMovesToBorrow) : 0));
  c.rss_bytes = v.rss_bytes;
  c.threads = v.threads;
  c.growth_per_s = v.growth.bytes_per_s();
  const bool calls_count = do_calls_count(d, v, c.home_id);
  c.calls_per_s = calls_count ? v.calls_per_s : 0;
  c.bytes_per_s = calls_count ? v.bytes_per_s : 0;
  c.cpu_per_s = v.cpu_per_s;
  c.away = true;
  c.unfit = unfit_nodes(d, {key.home, v.uid, key.pid}, now);
  c.locked = v.job.locked;
  c.kind = v.job.kind;
  if (home == nullptr) c.obstacle = "this node has no news of its home";
  if (now < v.barred_until_ms) c.obstacle = kBarred;
  if (d.moving.contains(key)) c.obstacle = kBeingMoved;
  if (key.home != d.config.name) {
    const bool computes = c.kind != cluster::JobKind::io && !mostly_waits(d, c.calls_per_s, c.home_id);
    if (computes && waits_for_new_children(d, v)) c.obstacle = "it waits for children that it has just started";
    c.queues_in_vain = computes && is_lastingly_unbalanced(d, now);
    if (computes && v.home_full_ms) c.home_free_ms = now - *v.home_full_ms;
    c.lags = v.lag.is_worth_a_return(v.rss_bytes);
    c.work_ms = 1000 * v.totals.work_s;
    c.may_be_short = computes && c.resident_ms < kShortVisit_ms;
    measure_progress(v.local_pid, v.cpu_ms, c.may_be_short ? v.usual_cpu_ms : 0, &c);
    return c;
  }
  // It is a guest on its own home node, so as to borrow memory.
  c.home_id = d.config.id;
  c.away = false;
  const auto own = d.processes.all().find(key.pid);
  if (own == d.processes.all().end()) return c;
  const Process& p = own->second;
  if (p.moves == p.moves_when_gathered) {  // Nobody has chosen this node for it.
    c.moves = 0;
    c.age_ms = static_cast<i64>(p.age_ms);
  }
  const bool is_moving = p.node != d.config.name || p.is_being_gathered || d.moving.contains(key);
  c.obstacle = is_moving ? kBeingMoved : now < p.barred_until_ms ? kBarred : d.settings.lstay ? kKept : nullptr;
  return c;
}

}  // namespace

bool within_reach(const Daemon& d, const cluster::Seen& node, i64 now_ms) {
  return node.alive(now_ms) && node.entry.versions.meet(wire::kSpoken) && speaks_with_us(d, node.entry);
}

static bool knows_idle_node(const Daemon& d) {
  return std::ranges::any_of(d.window.all(), [&](const auto& each) {
    const cluster::NodeLoad& node = each.second.entry;
    return node.accepts && cluster::has_free_cpu(node.load(), 1, node.cpus) && within_reach(d, each.second, now_ms());
  });
}

bool has_queue_beside_idle_node(const Daemon& d, const cluster::NodeLoad& own) {
  return !cluster::has_free_cpu(own.load(), 0, own.cpus) && knows_idle_node(d);
}

// Children that are born away leave one by one, and each with all its memory. From home they are placed at once.
static u32 most_children_of_guests(const Daemon& d) {
  const bool spreads = d.config.balance && !d.settings.stay && d.config.policy->start == cluster::StartRule::probe;
  return spreads && knows_idle_node(d) ? static_cast<u32>(std::max(2.0, std::ceil(d.config.cpus))) : 0;
}

cluster::PlacementState placement_state(Daemon& d) {
  const i64 now = now_ms();
  cluster::PlacementState state;
  state.own_load = d.average.own();
  state.links = d.links;
  const cluster::NodeEntry self = own_entry(d);
  if (has_queue_beside_idle_node(d, self)) state.unbalanced_ms = now - d.unbalanced_since_ms.value_or(now);
  std::set<std::string> homes;
  for (const auto& [key, v] : d.visitors.all()) homes.insert(key.home);
  // The policy knows one size of each node. It gets that for this node's programs, unless only one home's are busy.
  const bool has_own_work = std::ranges::any_of(d.processes.all(), [](const auto& own) {
    return own.second.where == Where::home && own.second.meter.demand() >= cluster::kMinDemand;
  });
  const std::string& home = homes.size() == 1 && !has_own_work ? *homes.begin() : d.config.name;
  const PassingLoad passing(d);
  const double serving = d.serving.lasting() > 0 ? self.runnable - own_entry(d, 0).runnable : 0;
  state.self = load_for_guests(d, self, home);
  for (const auto& [id, seen] : d.window.all())
    if (within_reach(d, seen, now) && (seen.entry.accepts || homes.contains(seen.entry.name)))
      state.others.push_back(passing.discounted(load_for_guests(d, seen.entry, home)));
  for (const auto& [pid, p] : d.processes.all()) {
    if (p.where != Where::home) continue;
    cluster::Candidate& c = state.running.emplace_back(candidate_of(d, p, now));
    c.passing_load = passing.around(p, serving);
    c.is_helper = passing.is_helper(p);
  }
  if (d.settings.keeps_own_programs())
    for (cluster::Candidate& own : state.running) own.obstacle = kKept;
  for (const auto& [key, v] : d.visitors.all()) {
    state.running.push_back(candidate_of(d, key, v, now));
    if (d.settings.stay) state.running.back().obstacle = kKept;
  }
  return state;
}

std::optional<cluster::Seen> best_place(Daemon& d, const VisitorKey& key) {
  u32 home_id = d.config.id;
  if (key.home != d.config.name) {
    const cluster::Seen* home = d.window.find(key.home);
    if (home == nullptr) return std::nullopt;
    home_id = home->entry.id;
  }
  // A process of ours that is away is judged by the node it is on; from here there is nothing better to say.
  cluster::PlacementState state = placement_state(d);
  state.unbalanced_ms.reset();  // Its user does not ask again.
  const auto decisions = cluster::decide_for(state, key.pid, home_id, d.entry_seq);
  if (decisions.empty()) return std::nullopt;
  const cluster::Seen* target = d.window.find(decisions.front().target_id);
  return target == nullptr ? std::nullopt : std::optional(*target);
}

MoveRecord record_of(Daemon& d, const cluster::MoveDecision& decision, const VisitorKey& key, std::string cause,
                     std::string reason) {
  constexpr size_t kMostCommand = 120;
  MoveRecord record;
  record.pid = key.pid;
  record.home = key.home;
  if (const auto it = d.visitors.all().find(key); it != d.visitors.all().end()) {
    record.command = it->second.job.disclosure < cluster::kDiscloseAll ? "-" : it->second.command;
    record.is_undisclosed = it->second.job.disclosure < cluster::kDiscloseNumber;
  }
  if (const auto it = d.processes.all().find(key.pid); key.home == d.config.name && it != d.processes.all().end()) {
    record.command = d.processes.command_of(it->second, now_ms());
    record.uid = it->second.uid;
  }
  if (record.command.size() > kMostCommand) record.command.resize(kMostCommand);
  record.from = d.config.name;
  record.to = node_name(d, decision.target_id);
  record.cause = std::move(cause);
  record.reason = std::move(reason);
  return record;
}

MoveRecord concluded(MoveRecord record, const MoveResult& result) {
  record.ok = result.ok;
  record.outcome = result.ok ? "moved" : result.reason;
  if (const auto it = result.figures.find("freeze_ms"); it != result.figures.end() && it->is_number())
    record.freeze_ms = it->get<double>();
  return record;
}

void bar(Daemon& d, const VisitorKey& key, i64 until_ms) {
  if (key.home == d.config.name) {
    const auto it = d.processes.all().find(key.pid);
    if (it != d.processes.all().end()) it->second.barred_until_ms = until_ms;
  } else if (const auto it = d.visitors.all().find(key); it != d.visitors.all().end()) {
    it->second.barred_until_ms = until_ms;
  }
}

// A try that fails has mostly got as far as the freeze.
void charge_departure(Daemon& d, pid_t pid, const MoveResult& result) {
  const auto found = d.processes.all().find(pid);
  if (found == d.processes.all().end() || result.code == ErrorCode::no_process || result.is_targets_fault()) return;
  found->second.moves_cost_ms += cluster::moving_ms(result.anonymous_bytes, found->second.threads);
}

bool is_unprofitable(const Daemon& d, const Process& p) {
  return p.job.kind == cluster::JobKind::none &&
         d.move_balance.forbids(p.program, static_cast<double>(p.cpu_ms), now_ms());
}

cluster::Explanation explanation(Daemon& d, const VisitorKey& key) {
  const cluster::PlacementState state = placement_state(d);
  const cluster::Seen* home = d.window.find(key.home);
  const u32 home_id = key.home == d.config.name ? d.config.id : home == nullptr ? 0 : home->entry.id;
  for (const cluster::Candidate& c : state.running) {
    if (c.pid != key.pid || c.home_id != home_id) continue;
    auto told = cluster::explain_fully(state, c, *d.config.policy, [&](u32 id) { return node_name(d, id); });
    const auto guest = d.visitors.all().find(key);
    const bool calls_count = guest == d.visitors.all().end() || do_calls_count(d, guest->second, home_id);
    told.figures["calls_counted"] = calls_count;
    if (!calls_count) told.detail += " Its calls are not counted at present.";
    const auto overrule = [&](const std::string& reason, const std::string& detail) {
      told.summary = cluster::summary_of_staying(c.pid, d.config.name, reason);
      told.detail += detail;
      told.figures.erase("outlook");
    };
    const auto found = d.processes.all().find(c.pid);
    const Process* const own = c.away || found == d.processes.all().end() ? nullptr : &found->second;
    if (const Stay stay = own != nullptr ? stay_of(d.processes.all(), *own) : Stay{}; stay.until_ms - now_ms() >= 1000)
      overrule(fmt::format("{} {} too often while away, and {} tried again in {} s",
                           stay.until_ms == own->stay.until_ms ? "it" : "one of its siblings", text_of(stay.reason),
                           stay.until_ms == own->stay.until_ms ? "is" : "they are", (stay.until_ms - now_ms()) / 1000),
               stay.reason == Stay::Reason::shared_memory ? " It stays with those that share its memory." : "");
    const char* const stay = d.settings.stay ? "stay" : "lstay";
    if (d.settings.stay || (d.settings.lstay && !c.away))
      overrule(
          fmt::format("that node is set to keep its processes (omctl set {} off)", stay),
          fmt::format(" No process{} leaves this node by itself ({}).", d.settings.stay ? "" : " of its own", stay));
    if (!d.config.balance)
      overrule("automatic moves are off there (omctl set balance on)",
               " But this node moves nothing by itself (--no-balance).");
    if (own != nullptr && own->parked_bytes != 0)
      overrule(fmt::format("its checkpoint is on disk, and it waits for a node with {} MiB free",
                           own->parked_bytes >> 20),
               "");
    return told;
  }
  return {};
}

bool has_turn(const Daemon& d, u64 bytes) {
  if (d.on_their_way >= kMovesAtOnce) return false;
  if (bytes >= kHuge) return d.huge_on_their_way == 0 && d.bytes_on_their_way < kBytesAtOnce;
  // Beside a large one there is as much room again for small ones.
  return bytes >= kBytesAtOnce ? d.bytes_on_their_way < kBytesAtOnce : d.bytes_on_their_way + bytes <= 2 * kBytesAtOnce;
}

void Scheduler::review_guests() {
  const cluster::NodeLoad own{.cpus = d_.config.cpus, .speed = d_.config.speed};
  for (auto& [key, v] : d_.visitors.all()) {
    const cluster::Seen* const home = d_.window.find(key.home);
    if (home != nullptr && !cluster::has_free_cpu(home->entry.load(), 1, home->entry.cpus)) v.home_full_ms = now_ms();
    // A borrower cannot leave its group.
    if (home == nullptr || key.home == d_.config.name || v.borrows || !cluster::Lag::applies_to(v.job)) {
      v.lag.forget();
      continue;
    }
    cluster::Lag::Totals totals = v.totals;
    totals.waited_s *= std::min(own.cpus, 1.0);  // On a part of a CPU, its work takes longer than its CPU time too.
    v.lag.sample(totals, d_.links.call_s(home->entry.id),
                 cluster::tolerable_guest_slowdown(home->entry, home->entry.away, own));
    v.lag.limit(v.rss_bytes);
    if (v.has_run && v.lag.is_worth_a_return(v.rss_bytes)) poke();
  }
}

// A node on which nothing wants to run has nothing to send away.
void Scheduler::poke() {
  if (d_.scan_timer.is_quiet()) return;
  poked_ = true;
  timer_.cancel();
}

awaitable<void> Scheduler::run() {
  for (;;) {
    // News that come right after a decision wait for the soonest next one, not for the next tick.
    const i64 next_ms = poked_ ? decided_ms_ + kSoonest_ms : tick_after(decided_ms_, kTick_ms);
    if (const i64 left_ms = next_ms - now_ms(); left_ms > 0) {
      co_await net::pause(timer_, milliseconds(left_ms));
      continue;
    }
    poked_ = false;
    decided_ms_ = now_ms();
    if (decided_ms_ >= sampled_ms_ + kTick_ms) {
      sampled_ms_ = tick_before(decided_ms_, kTick_ms);
      d_.window.forget_old(decided_ms_);
      d_.links.forget_old(decided_ms_);
      d_.unfit.review(
          [&](u32 node) {
            const cluster::Seen* seen = d_.window.find(node);
            return seen == nullptr ? 0 : seen->entry.incarnation;
          },
          decided_ms_);
      d_.average.sample(own_entry(d_).load(), d_.config.cpus, d_.config.speed);
    }
    d_.visitors.set_most_children(most_children_of_guests(d_));
    if (!d_.config.balance) continue;
    place_parked();
    decide();
  }
}

// These cannot run at home at all, so they go where most memory is free, whatever the load.
void Scheduler::place_parked() {
  for (const auto& [pid, p] : d_.processes.all()) {
    if (p.parked_bytes == 0) continue;
    const VisitorKey key{d_.config.name, pid};
    if (d_.moving.contains(key) || now_ms() < p.barred_until_ms || !has_turn(d_, p.parked_bytes)) continue;
    const std::vector<u32> unfit = unfit_nodes(d_, {key.home, p.uid, pid}, now_ms());
    std::vector<cluster::NodeLoad> nodes = placement_state(d_).others;
    std::erase_if(nodes, [&](const auto& node) { return !node.accepts || std::ranges::count(unfit, node.id) != 0; });
    const auto best = std::ranges::max_element(nodes, {}, &cluster::NodeLoad::free_bytes);
    if (best == nodes.end() || best->free_bytes < p.parked_bytes) continue;
    const cluster::MoveDecision decision{
        .pid = pid, .home_id = d_.config.id, .target_id = best->id, .demand = 1, .rss_bytes = p.parked_bytes, .urgent = true};
    spawn(d_, fmt::format("moving {} of {}", key.pid, key.home),
          carry_out(decision, key, record_of(d_, decision, key, "push", "home lacks the memory for its checkpoint"),
                    std::make_shared<OnItsWay>(d_, p.parked_bytes)));
  }
}

void Scheduler::decide() {
  if (d_.scan_timer.is_quiet()) return;
  cluster::PlacementState state = placement_state(d_);
  if (state.others.empty() || d_.on_their_way >= kMovesAtOnce) return;
  state.moves_left = kMovesAtOnce - d_.on_their_way;
  for (const auto& decision : cluster::decide(state, d_.incarnation + rounds_++, *d_.config.policy)) {
    VisitorKey key{d_.config.name, decision.pid};
    if (decision.home_id != d_.config.id) {
      const cluster::Seen* home = d_.window.find(decision.home_id);
      if (home == nullptr) continue;
      key.home = home->entry.name;
    }
    // Those that it is not the turn of are chosen anew later.
    if (!has_turn(d_, decision.rss_bytes)) continue;
    const auto name = [&](u32 id) { return node_name(d_, id); };
    spawn(d_, fmt::format("moving {} of {}", key.pid, key.home),
          carry_out(decision, key, record_of(d_, decision, key, "push", cluster::reason_of(decision, state, name)),
                    std::make_shared<OnItsWay>(d_, decision.rss_bytes)));
  }
}

awaitable<void> Scheduler::carry_out(cluster::MoveDecision decision, VisitorKey key, MoveRecord record,
                                     std::shared_ptr<OnItsWay> counted) {
  // Until the target has answered nobody else may pick it; the Moving of the move itself takes over then.
  d_.moving[key] = {MoveFor::load};
  record.outcome = co_await moves_.reserve(decision, key.home);
  d_.moving.erase(key);
  const cluster::Seen* target = d_.window.find(decision.target_id);
  if (!record.outcome.empty() || target == nullptr) {
    const bool is_taken = target != nullptr && !cluster::has_free_cpu(target->entry.load(), 1, target->entry.cpus);
    if (decision.most_relief && is_taken)
      poke();
    else
      bar(d_, key, now_ms() + kBarAfterNoPlace_ms);
    d_.history.add(std::move(record));
    co_return;
  }
  const cluster::Seen copy = *target;
  const MoveResult result = co_await moves_.carry_out(key, copy, MoveFor::load);
  d_.history.add(concluded(std::move(record), result));
  if (key.home == d_.config.name) charge_departure(d_, key.pid, result);
  counted.reset();
  if (result.ok) poke();
}

}  // namespace omig
