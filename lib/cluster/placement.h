// SPDX-License-Identifier: Apache-2.0
// Where running processes should be: pure functions of (state, time, seed), so that homed and the simulator share them.
//
// The rule: the cluster's total slowness is sum over nodes of n * max(1, n / cpus) / speed. A process moves when what
// its node gains by losing it exceeds, by a margin, what the target loses by getting it. Every such move lowers the sum
// by more than the margin, so with unchanging demands moves must end: there is no ping-pong to suppress afterwards.
// Demands do change, so a process also stays a while wherever it has come to, longer with every move.
//
// Nobody is flooded: the source only proposes; the target answers from its own fresh numbers (`accepts`), which include
// what it has already promised to others, and reserves. Its answer carries its fresh entry, so that the source's next
// proposal already knows about this one.
//
// Push: a loaded node calls `decide` over what it knows. Pull: a node with an idle CPU reserves it and asks a loaded
// one, which calls `decide` with the asker as the only target. Usher: a node short of memory calls `usher`.
#pragma once

#include <optional>
#include <span>
#include <vector>

#include "lib/cluster/job.h"
#include "lib/cluster/links.h"
#include "lib/cluster/load.h"
#include "lib/cluster/memory.h"
#include "lib/cluster/policy.h"

namespace omig::cluster {

// A process that runs here, a guest or a native one.
struct Candidate {
  i32 pid = 0;          // its pid at home
  u32 home_id = 0;      // the node it belongs to
  double demand = 0;    // threads that want to run
  u32 samples = 0;      // how often that was measured
  i64 age_ms = 0;       // since it was started
  i64 resident_ms = 0;  // since it came to this node (natives that never left: age)
  u32 moves = 0;        // completed so far
  u64 rss_bytes = 0;
  double calls_per_s = 0;        // how often it waits for its home while it is away
  double local_calls_per_s = 0;  // calls that a host answers without asking home
  double bytes_per_s = 0;        // read and written by them
  double cpu_per_s = 1;          // CPU seconds that it gets a second; one that is starved also calls less
  bool calls_known = true;       // measured, or remembered of its program
  const char* obstacle{};        // If this is not null, it says why the process cannot be moved just now.
  bool away = false;             // a guest here
  bool interactive = false;      // somebody at a terminal waits for it, or it for him
  bool held = false;             // waits here for memory or a CPU
  bool started = true;           // if not, it has no memory yet that would have to travel
  bool locked = false;           // only who asks moves it; but out of a node without memory it goes home
  JobKind kind = JobKind::none;  // as its user says: cpu: its calls do not count; io: it belongs at home
  std::vector<u32> unfit;        // nodes that cannot take it (unfit.h), sorted
  double cpu_ms = 0;             // It has used this much so far.
  double usual_cpu_ms = 0;       // Its program's runs have taken this long; 0 if they are not known.
  u64 anonymous_bytes = 0;       // Only these travel. 0 means that they have not been measured.
  bool may_be_short = false;     // It is taken for a short program even if that is not known.
  bool lags = false;             // It is a guest that would have got further at home (away_cost.h).
  double growth_per_s = 0;       // Its memory has lately grown by so many bytes.
  double work_ms = 0;            // A guest has done so much of its own work here.
  double recent_cpus = 0;        // It has got so much in about the last second; 0 if that is not known.
  double passing_load = 0;       // This much of its node's load is of relatives that will soon sleep.
  bool queues_in_vain = false;   // It is a computing guest, and another node has been idle for a while.
  bool is_helper = false;        // It seems to be a new helper of a pool, which will soon sleep.
  bool is_unprofitable = false;  // Its program's moves have cost more than they gained (move_balance.h).
  u32 threads = 1;
  std::optional<i64> busy_ms;       // It has lately been busy for so much longer than idle.
  std::optional<i64> home_free_ms;  // A guest's home has had a free CPU for only so long.
};

struct PlacementState {
  NodeLoad self;                 // `runnable` excludes processes that are on their way out
  std::vector<NodeLoad> others;  // alive; those that accept nobody are there for their own processes
  std::vector<Candidate> running;
  u32 moves_left = 4;      // how many more may be started now
  double own_load = 0;     // LoadAverage::own, for openMosix' rule
  double link_wait_s = 0;  // how long a move begun now would wait for the network
  Links links;             // from this node to the others
  std::optional<i64> unbalanced_ms;  // This node has had a queue beside an idle one for so long.
};

struct MoveDecision {
  i32 pid = 0;
  u32 home_id = 0;
  u32 target_id = 0;
  double demand = 0;
  u64 rss_bytes = 0;
  double relief = 0;     // what this node gains
  double penalty = 1;    // factor on what the target loses: > 1 away from home, < 1 towards home
  bool own_cpu = false;  // only if the target has a CPU for it alone
  bool urgent = false;   // for memory, or because it lags: whatever the target's load
  // Why, for the log: what the target loses, the seconds it is expected to go on, the charge for the move in seconds of
  // slowness, and what is left.
  double cost = 0, expected_s = 0, charge_s = 0, gain = 0;
  double usual_cpu_ms = 0;  // Only its home knows its program, so each target is told.
  bool lags = false;        // It goes home because of its calls, and is to stay there for a while.
  double work_ms = 0;       // It has done so much before, which tells its home whether the visit has paid.
  // Several nodes may choose an idle one at once. It is told no more than this, and so declines once it is full.
  std::optional<double> most_relief;
};

// Is there anything that speaks against moving it at all now, wherever to?
enum class Unripe : u8 {
  no,
  not_movable,
  unprofitable,
  locked,
  io_bound,
  interactive,
  held,
  too_young,
  unmeasured,
  idle,
  just_came,
  helper,
};
Unripe unripe(const Candidate& candidate, const Links& links = {});
i64 residence_needed_ms(const Candidate& candidate);
inline constexpr i64 kMinAge_ms = 250;  // a child that will end at once is not worth a move
inline constexpr double kMinDemand = 0.5;
inline constexpr double kLeastCpu_per_s = 0.02;  // less is not measured: /proc counts in hundredths of a second

// Less than half a thread of load is noise, and a part of a CPU counts as one slow CPU.
bool has_free_cpu(double load, double demand, double cpus);

// Does that node take it at all? Its home always does, or it would never come home from where it has to leave.
bool takes(const NodeLoad& target, const Candidate& candidate);

// Returns the memory that a target must have for a process of this node. The process goes on growing, and the
// target's kernel could kill it before it leaves again. Half of the room that it has here is always enough.
u64 bytes_needed(const NodeLoad& self, const Candidate& candidate);

// One process, one target: what it would be worth to move it (MoveRule::gain), with the numbers that decide it.
struct Judgement {
  enum class Verdict : u8 {
    move,
    here_already,
    closed,
    queue_may_pass,
    no_memory,
    too_many_calls,
    no_better,
    not_worth_it
  } verdict = Verdict::here_already;
  MoveDecision move;
};
Judgement judge(const PlacementState& state, const Candidate& candidate, const NodeLoad& target, const Policy& policy);

std::vector<MoveDecision> decide(const PlacementState& state, u64 seed, const Policy& policy = kOmig);

// The best target for one process regardless of its residence and age (`migrate PID balance`); nothing: it is best
// here.
std::vector<MoveDecision> decide_for(const PlacementState& state, i32 pid, u32 home_id, u64 seed);

// Which processes should leave a node that is `deficit_bytes` short: the smallest of the held ones; if none is held the
// smallest that covers the deficit, else the largest; of those that another node has room for. One victim, its possible
// targets best first.
std::vector<MoveDecision> usher(const PlacementState& state, u64 deficit_bytes, u64 seed);

// Asked at the target, with its entry of this moment (reservations included).
bool accepts(const NodeLoad& target, const MoveDecision& move);

// A node short of memory does not page: the newest wait. Which of its processes run, given their sizes, oldest first?
// Never none: the first runs even if it alone is too large.
std::vector<bool> may_run(std::span<const u64> bytes_oldest_first, u64 room_bytes);

// What being at `target_id` costs it, as a factor: each forwarded call takes a round trip more than at home. `links`
// are those of the node where it runs. From there to its home and from there to the target are known; between those two
// we take the longer of both.
double penalty_of(const Candidate& candidate, u32 target_id, const Links& links = {});
// Returns true if its calls would make it slower on `target` than its turn at `home` does, whose load is without it.
bool belongs_at_home(const Candidate& c, const NodeLoad& home, const NodeLoad& target, const Links& links);
// Is there memory for so much more, and this share of all of it still free then? Nobody who comes may make a node short
// of memory (memory.h). Who comes because another node was short must leave this one with enough: else it would be sent
// back as soon as anything grows, and so for ever.
inline constexpr double kArrivalsLeave = 0.12, kEvictedLeave = kEnoughMemory;
static_assert(kArrivalsLeave > kLowMemory);
bool has_memory(const NodeLoad& node, u64 bytes, double left_free = kArrivalsLeave);

// At most so many arrivals a second, so that a node that has just become idle is not flooded on everybody's old news.
class Tokens {
 public:
  explicit Tokens(double per_s) : per_s_(per_s), left_(per_s) {}
  bool take(i64 now_ms);

 private:
  double per_s_, left_;
  i64 filled_ms_ = 0;
};

}  // namespace omig::cluster
