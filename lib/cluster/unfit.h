// SPDX-License-Identifier: Apache-2.0
// Nodes that have refused a process for a reason of their own: another kernel, a processor that lacks something, a
// homed that serves one user only. Such a node is often idle, for nobody can go there, and so looks like the best
// target of all. It is remembered, and the process goes elsewhere. Pure: time comes from the caller.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "lib/base/types.h"

namespace omig::cluster {

struct NodeEntry;  // window.h

// For whom a node that refuses is unfit.
enum class UnfitFor : u8 {
  nobody,    // the reason is the process', which no other node would take either
  everyone,  // who would come from this node, but for its own, which come home
  user,      // all processes of that user
  program,   // that process, with the version of omig that it was started with
  now,       // that process, and soon perhaps not any more: memory, limits
};

// As nodes say it beside the reason; empty: for nobody.
const char* code_of(UnfitFor whom);
// Nodes that are older than the codes are known by their words.
UnfitFor unfit_for(std::string_view code, std::string_view reason);

struct Refused {
  std::string home;
  u32 uid = 0;  // at home
  i32 pid = 0;
};

class Unfit {
 public:
  void refused(const NodeEntry& node, UnfitFor whom, const Refused& process, i64 now_ms);
  // A move failed there without a stated cause. That process avoids the node for a while, and after two such moves in a
  // row all do.
  void arrival_failed(const NodeEntry& node, const Refused& process, i64 now_ms);
  void arrived(u32 node) { failures_.erase(node); }
  // Forgets what is too old, and of nodes that were started anew: `incarnation` tells of each which one it is in.
  void review(const std::function<u64(u32 node)>& incarnation, i64 now_ms);
  // Where it need not try, sorted.
  std::vector<u32> of(const Refused& process, i64 now_ms) const;

 private:
  struct Note {
    u32 node;
    std::string name;  // the node's
    u64 incarnation;
    UnfitFor whom;
    Refused process;
    i64 until_ms;

    bool concerns(const Refused& other) const;
  };
  std::vector<Note> notes_;
  std::map<u32, u32> failures_;  // So many arrivals in a row have failed at each node.
};

}  // namespace omig::cluster
