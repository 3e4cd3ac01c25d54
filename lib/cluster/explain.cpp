// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/explain.h"

#include <fmt/format.h>

#include <algorithm>

#include "lib/cluster/short_runs.h"

namespace omig::cluster {

namespace {

using Verdict = Judgement::Verdict;

constexpr u32 kMostListed = 4;     // targets named in a paragraph
constexpr u32 kMostThreads = 256;  // looked for, that would have to come for a move

std::string load_text(const NodeLoad& n, const std::string& name) {
  std::string text = fmt::format("{:.1f} on {}'s {:.2f} CPUs", n.load(), name, n.cpus);
  if (n.speed != 1) text += fmt::format(" of speed {:.2f}", n.speed);
  return text;
}

std::string worth_text(const MoveDecision& m) {
  return fmt::format(
      "relief {:.2f}, cost {:.2f} x {:.2f} for calls home, over {:.1f} s; less {:.2f} for the move: {:+.2f} s",
      m.relief, m.cost, m.penalty, m.expected_s, m.charge_s, m.gain);
}

std::string mib(u64 bytes) { return fmt::format("{} MiB", bytes >> 20); }

u64 left_free(const NodeLoad& target) {
  return static_cast<u64>(kArrivalsLeave * static_cast<double>(target.total_bytes));
}

// Nothing: it is ripe.
std::string unripe_text(const Candidate& c, const Links& links) {
  switch (unripe(c, links)) {
    case Unripe::no: return "";
    case Unripe::not_movable: return c.obstacle;
    case Unripe::unprofitable: return "the last runs of its program have gained less than their moves cost";
    case Unripe::locked: return "it is locked (mosrun -L), so it moves only when asked to";
    case Unripe::io_bound:
      return "it is marked as I/O-bound (mosrun -i) and its files are here, so it moves only when asked to";
    case Unripe::interactive:
      return "it is interactive (in the foreground of a terminal), so it moves only when asked to";
    case Unripe::held: return "it is held until there is memory or a CPU";
    case Unripe::too_young:
      return fmt::format("it is only {} ms old, and no process is moved before {} ms", c.age_ms, kMinAge_ms);
    case Unripe::helper: return "it seems to be a new helper of a pool, whose workers go first";
    case Unripe::unmeasured: return "its load has not been measured yet; ask again in a moment";
    case Unripe::idle:
      return fmt::format("it hardly wants a CPU ({:.2f} runnable threads), and a move needs at least {:.2f}", c.demand,
                         kMinDemand);
    case Unripe::just_came:
      return fmt::format("it arrived {:.1f} s ago, and after {} moves it stays at least {:.1f} s",
                         static_cast<double>(c.resident_ms) / 1000, c.moves,
                         static_cast<double>(residence_needed_ms(c)) / 1000);
  }
  return "";
}

// What would have to change for a move that is not worth it.
std::string change_text(PlacementState state, const Candidate& c, const NodeLoad& target, const Policy& policy,
                        const std::string& name, const NameOf& name_of) {
  for (u32 more = 1; more <= kMostThreads; ++more) {
    state.self.runnable += 1;
    if (judge(state, c, target, policy).verdict != Verdict::move) continue;
    return fmt::format("It would go to {} if {} more thread{} wanted to run on {}.", name, more, more == 1 ? "" : "s",
                       name_of(state.self.id));
  }
  return fmt::format("However many threads wanted to run on {}, it would not go to {}.", name_of(state.self.id), name);
}

std::string considered_text(const std::vector<std::pair<Judgement, const NodeLoad*>>& list, const Links& links,
                            const NameOf& name) {
  std::string text;
  for (size_t i = 0; i < list.size() && i < kMostListed; ++i) {
    const auto& [judged, target] = list[i];
    text += fmt::format("{}{} ({}; ", i == 0 ? "" : ", ", name(target->id), load_text(*target, name(target->id)));
    if (const Link* link = links.find(target->id); link != nullptr && link->rtt_s > 0)
      text += fmt::format("{:.2f} ms from here; ", link->rtt_s * 1000);
    text += judged.verdict == Verdict::no_memory ? fmt::format("{} free, too little)", mib(target->free_bytes))
                                                 : worth_text(judged.move) + ")";
  }
  if (list.size() > kMostListed) text += fmt::format(" and {} more", list.size() - kMostListed);
  return text;
}

std::string loss_text(const MoveDecision& move, const NodeLoad& here, const NodeLoad& target, const std::string& name) {
  const std::string loss = move.gain <= -0.05 ? fmt::format("would cost {:.1f} s more than it saves", -move.gain)
                                              : "would save too little time";
  const double busy_here = here.load() / (here.cpus * here.speed);
  const double busy_there = (target.load() + move.demand) / (target.cpus * target.speed);
  const std::string cause = here.load() <= here.cpus && target.speed <= here.speed ? "it has enough CPU time already"
                            : busy_there >= busy_here ? name + " would then be at least as busy"
                            : move.penalty > 1.1      ? "its system calls would have to go home"
                                                      : "it may not run long enough to make up for the move";
  return fmt::format("moving to {} {}, because {}", name, loss, cause);
}

nlohmann::json node_figures(const NodeLoad& node, const NameOf& name) {
  return {{"name", name(node.id)},
          {"load", node.load()},
          {"cpus", node.cpus},
          {"speed", node.speed},
          {"free_bytes", node.free_bytes}};
}

nlohmann::json process_figures(const NodeLoad& here, const Candidate& c, const Policy& policy, const NameOf& name) {
  return {{"policy", policy.name},
          {"demand", c.demand},
          {"age_ms", c.age_ms},
          {"rss_bytes", c.rss_bytes},
          {"calls_per_s", c.calls_per_s},
          {"bytes_per_s", c.bytes_per_s},
          {"nodes", nlohmann::json::array({node_figures(here, name)})}};
}

nlohmann::json target_figures(const Judgement& judged, const NodeLoad& target, const Links& links, const NameOf& name) {
  nlohmann::json row = node_figures(target, name);
  if (const Link* link = links.find(target.id); link != nullptr && link->rtt_s > 0) row["rtt_ms"] = link->rtt_s * 1000;
  if (judged.verdict != Verdict::no_memory)
    row.update({{"slowdown", judged.move.penalty}, {"move_s", judged.move.charge_s}, {"gain_s", judged.move.gain}});
  return row;
}

}  // namespace

std::string summary_of_staying(i32 pid, const std::string& node, const std::string& reason) {
  return fmt::format("Process {} can move, but stays on {}: {}.", pid, node, reason);
}

std::string reason_of(const MoveDecision& m, const PlacementState& state, const NameOf& name) {
  std::string text = load_text(state.self, name(state.self.id));
  for (const NodeLoad& n : state.others)
    if (n.id == m.target_id) text += ", " + load_text(n, name(n.id));
  if (m.lags) return text + "; its calls make it slower here than it would be in the queue at home";
  if (m.expected_s > 0) text += "; " + worth_text(m);
  return text;
}

std::string explain(const PlacementState& state, const Candidate& c, const Policy& policy, const NameOf& name) {
  return explain_fully(state, c, policy, name).detail;
}

Explanation explain_fully(const PlacementState& state, const Candidate& c, const Policy& policy, const NameOf& name) {
  const std::string here = name(state.self.id);
  std::string text = fmt::format(
      "Policy {}. {}; of them {:.2f} are this process, {:.1f} s old, {}, {:.0f} calls/s and {:.0f} kB/s that would go "
      "home.",
      policy.name, load_text(state.self, here), c.demand, static_cast<double>(c.age_ms) / 1000, mib(c.rss_bytes),
      c.calls_per_s, c.bytes_per_s / 1000);
  if (c.kind == JobKind::cpu) text += " It is marked as CPU-bound (mosrun -c): its calls home do not count.";
  if (c.kind == JobKind::io && c.away) text += " It is marked as I/O-bound (mosrun -i): it is drawn home.";
  nlohmann::json figures = process_figures(state.self, c, policy, name);
  const auto stays = [&](const std::string& reason, const std::string& conclusion) {
    return Explanation{summary_of_staying(c.pid, here, reason), text + conclusion, figures};
  };
  const auto goes = [&](const std::string& to, const char* condition) {
    return Explanation{fmt::format("Process {} can move, and is about to go from {} to {}.", c.pid, here, to),
                       fmt::format("{} It is about to go to {}{}.", text, to, condition), figures};
  };
  if (policy.move == MoveRule::none)
    return stays(fmt::format("the policy {} moves no running process (omctl set policy)", policy.name),
                 " This policy moves nothing that runs.");
  if (const std::string why = unripe_text(c, state.links); !why.empty())
    return stays(why, " It stays for now: " + why + ".");
  if (state.others.empty())
    return stays("no other node is up and takes guests (see omctl nodes)",
                 " It stays: no other node is up and takes guests.");
  if (policy.move != MoveRule::gain) {
    const auto moves = decide(state, 0, policy);
    const auto mine =
        std::ranges::find_if(moves, [&](const auto& m) { return m.pid == c.pid && m.home_id == c.home_id; });
    if (mine != moves.end()) return goes(name(mine->target_id), "");
    if (moves.empty())
      return stays("no other node is much less loaded",
                   " No node is so much less loaded that this policy would move anything.");
    return stays(fmt::format("process {} goes first", moves.front().pid),
                 fmt::format(" Process {} goes first.", moves.front().pid));
  }
  std::vector<std::pair<Judgement, const NodeLoad*>> list;
  for (const NodeLoad& target : state.others)
    if (takes(target, c)) list.emplace_back(judge(state, c, target, policy), &target);
  if (list.empty()) return stays("no other node that is up takes it", " It stays: no other node that is up takes it.");
  const auto rank = [](const auto& a) {
    const double gain = a.first.move.gain;
    return std::pair(a.first.verdict == Verdict::no_memory, gain > 0 ? -gain / a.second->handicap() : -gain);
  };
  std::ranges::stable_sort(list, {}, rank);
  text += " Considered: " + considered_text(list, state.links, name) + ".";
  for (size_t i = 0; i < list.size() && i < kMostListed; ++i)
    figures["nodes"].push_back(target_figures(list[i].first, *list[i].second, state.links, name));
  const auto& [best, target] = list.front();
  const std::string there = name(target->id);
  if (best.verdict == Verdict::move && may_end_too_soon(c, has_clear_target(state, c)))
    return stays("it may end before a move pays off", " It stays: it may end before a move pays off.");
  switch (best.verdict) {
    case Verdict::move: return goes(there, ", unless others are worth more and go first");
    case Verdict::queue_may_pass:
      return stays("the queue there is under a second old, and may pass", " It stays for now: the queue may pass.");
    case Verdict::here_already:
    case Verdict::closed: return stays("no other node that is up takes it", "");
    case Verdict::no_memory: {
      const std::string needed = mib(bytes_needed(state.self, c) + left_free(*target));
      return stays(fmt::format("no other node has {} of memory free", needed),
                   fmt::format(" It stays until a node has {} free.", needed));
    }
    case Verdict::too_many_calls: text += " It stays: its calls would make it slower there than at home. "; break;
    case Verdict::no_better: text += " It stays: that would cost about as much as it relieves. "; break;
    case Verdict::not_worth_it: text += " It stays: the move itself would cost more than it brings. "; break;
  }
  const std::string outlook = change_text(state, c, *target, policy, there, name);
  figures["outlook"] = outlook;
  return stays(loss_text(best.move, state.self, *target, there), outlook);
}

}  // namespace omig::cluster
