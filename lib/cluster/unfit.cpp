// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/unfit.h"

#include <algorithm>
#include <array>

#include "lib/cluster/window.h"

namespace omig::cluster {

namespace {

constexpr i64 kFor_ms = 600'000;
constexpr i64 kForNow_ms = 20'000;

struct Code {
  UnfitFor whom;
  const char* code;
};
constexpr std::array kCodes{Code{UnfitFor::everyone, "unfit"}, Code{UnfitFor::user, "unfit for user"},
                            Code{UnfitFor::program, "unfit for program"}, Code{UnfitFor::now, "not now"}};

struct Words {
  UnfitFor whom;
  std::string_view part;
};
constexpr std::array kWords{Words{UnfitFor::everyone, " runs a different kernel"},
                            Words{UnfitFor::everyone, "missing CPU feature "},
                            Words{UnfitFor::everyone, " lays out its registers differently"},
                            Words{UnfitFor::everyone, "omig-host is not installed on "},
                            Words{UnfitFor::program, "cannot make namespaces for a guest"},
                            Words{UnfitFor::everyone, "cannot drop root"},
                            Words{UnfitFor::user, " serves only user "},
                            Words{UnfitFor::program, "version mismatch: "},
                            Words{UnfitFor::now, " has not enough memory: "},
                            Words{UnfitFor::now, " takes no guest"},
                            Words{UnfitFor::now, " at most (omctl set guests"},
                            Words{UnfitFor::now, " is needed by who works there"},
                            Words{UnfitFor::now, " knows no node "}};

}  // namespace

const char* code_of(UnfitFor whom) {
  const auto it = std::ranges::find(kCodes, whom, &Code::whom);
  return it == kCodes.end() ? "" : it->code;
}

UnfitFor unfit_for(std::string_view code, std::string_view reason) {
  if (const auto it = std::ranges::find(kCodes, code, &Code::code); it != kCodes.end()) return it->whom;
  const auto said = [&](const Words& words) { return reason.find(words.part) != std::string_view::npos; };
  const auto it = std::ranges::find_if(kWords, said);
  return it == kWords.end() ? UnfitFor::nobody : it->whom;
}

bool Unfit::Note::concerns(const Refused& other) const {
  if (whom == UnfitFor::everyone) return other.home != name;
  if (process.home != other.home) return false;
  return whom == UnfitFor::user ? process.uid == other.uid : process.pid == other.pid;
}

void Unfit::refused(const NodeEntry& node, UnfitFor whom, const Refused& process, i64 now_ms) {
  if (whom == UnfitFor::nobody) return;
  // A home that refuses one of its own says nothing of anybody else; but that one need not ask again at once.
  if (whom == UnfitFor::everyone && process.home == node.name) whom = UnfitFor::program;
  std::erase_if(
      notes_, [&](const Note& n) { return n.node == node.id && n.whom == whom && n.concerns(process); });  // said again
  notes_.push_back(
      {node.id, node.name, node.incarnation, whom, process, now_ms + (whom == UnfitFor::now ? kForNow_ms : kFor_ms)});
}

void Unfit::arrival_failed(const NodeEntry& node, const Refused& process, i64 now_ms) {
  constexpr u32 kMostDoublings = 5;
  refused(node, UnfitFor::now, process, now_ms);
  // Moves that were under way together fail together, which says no more than two of them do.
  const auto bars_all = [&](const Note& n) {
    return n.node == node.id && n.whom == UnfitFor::everyone && now_ms < n.until_ms;
  };
  if (std::ranges::any_of(notes_, bars_all)) return;
  const u32 failures = ++failures_[node.id];
  if (failures < 2) return;
  const i64 for_ms = std::min(kForNow_ms << std::min(failures - 2, kMostDoublings), kFor_ms);
  notes_.push_back({node.id, node.name, node.incarnation, UnfitFor::everyone, process, now_ms + for_ms});
}

void Unfit::review(const std::function<u64(u32 node)>& incarnation, i64 now_ms) {
  std::erase_if(notes_, [&](const Note& n) { return now_ms >= n.until_ms || incarnation(n.node) != n.incarnation; });
}

std::vector<u32> Unfit::of(const Refused& process, i64 now_ms) const {
  std::vector<u32> nodes;
  for (const Note& n : notes_)
    if (now_ms < n.until_ms && n.concerns(process)) nodes.push_back(n.node);
  std::ranges::sort(nodes);
  return nodes;
}

}  // namespace omig::cluster
