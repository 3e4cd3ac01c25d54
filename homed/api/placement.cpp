// SPDX-License-Identifier: Apache-2.0
#include "homed/api/placement.h"

#include "homed/process/bars.h"
#include "lib/base/printable.h"

namespace omig::api {

namespace {

constexpr i64 kPlacementTimeout_ms = 10'000;  // From `omctl run -n` to the program's constructor.
constexpr long kMaxPlacementsPerUser = 32;    // Each one looks at its process again and again.

// While this object lives, the policy does not choose where the process starts.
class ManualPlacement {
 public:
  ManualPlacement(Daemon& daemon, pid_t pid) : d_(daemon), pid_(pid) { d_.placed_by_hand.insert(pid_); }
  ~ManualPlacement() { d_.placed_by_hand.extract(pid_); }
  ManualPlacement(const ManualPlacement&) = delete;
  ManualPlacement& operator=(const ManualPlacement&) = delete;

 private:
  Daemon& d_;
  pid_t pid_;
};

// Returns an empty text unless the process is locked to a node.
std::string node_of_lock(const Daemon& d, pid_t pid) {
  const auto found = d.processes.all().find(pid);
  return found != d.processes.all().end() && found->second.job.locked ? found->second.job.node : "";
}

struct Order {
  std::string to;
  Asker asker;
};

// A lock outranks the wish with which a program was started. Its move is homed's own, because one that a user asks for
// would take the lock along, although that may have been changed meanwhile.
Order order_for(const Daemon& d, pid_t pid, Order wish) {
  std::string node = node_of_lock(d, pid);
  return node.empty() ? std::move(wish) : Order{std::move(node), ourselves()};
}

Json ok_message() { return {{"ok", true}}; }
Json waiting_message() { return {{"ok", true}, {"waiting", true}}; }

// libomig.so prints "say" without parsing JSON, so that text has nothing that would be escaped.
Json start_answer(const std::string& node, const MoveResult& result) {
  constexpr size_t kMostBytes = 400;
  if (result.ok) return {{"ok", true}};
  std::string line =
      printable_ascii(fmt::format("the program runs here and not on {}: {}", node, result.reason), kMostBytes);
  std::ranges::replace_if(line, [](char c) { return c == '"' || c == '\\'; }, '?');
  return {{"ok", false}, {"say", line}};
}

}  // namespace

awaitable<Json> Placement::start(const Request& request) {
  const pid_t pid = request.asker.pid;
  if (field(request.body, "known", false)) {
    co_await starts_.await_placement(pid);
    co_return ok_message();
  }
  const ManualPlacement manual(d_, pid);
  const Process* const process = d_.processes.look_at(pid, now_ms(), false);
  const Order order = order_for(d_, pid, {text_field(request.body, "to"), request.asker});
  // After `omctl bring` nothing leaves by itself, and only the first program of `omctl run -n` counts as a wish.
  const bool is_held_back = d_.settings.keeps_own_programs() && d_.placed_by_hand.count(pid) == 1;
  if (process == nullptr || order.to.empty() || is_held_back) co_return ok_message();
  // Only the program that a user has named is told. The stderr of its descendants may be a part of the job's results.
  const auto wish = wishes_.find(pid);
  const bool is_named = wish != wishes_.end() && !std::exchange(wish->second->has_started, true);
  const MoveResult result = co_await move_new_program(pid, order.to, order.asker, now_ms() + kPlacementTimeout_ms);
  co_return is_named ? start_answer(order.to, result) : ok_message();
}

awaitable<Json> Placement::launch(const Request& request) {
  const pid_t pid = request.body.contains("pid") ? request.pid() : request.asker.pid;
  if (const auto refused = refusal_of(pid, "home", request.asker)) co_return *refused;
  // A process must allow Yama its tracers itself, which a child of posix_spawn does only in its constructor.
  const bool is_traceable = pid == request.asker.pid || request.asker.uid == 0 ||
                            leading_integer<int>(read_file("/proc/sys/kernel/yama/ptrace_scope")) == 0;
  if (is_traceable) co_await starts_.begin_early(pid);
  co_return ok_message();
}

std::optional<Json> Placement::refusal_of(pid_t pid, const std::string& to, const Asker& asker) const {
  if (!read_stat(pid)) return refuse(ErrorCode::no_process, fmt::format("there is no process {}", pid));
  if (!may_command(d_, {d_.config.name, pid}, asker)) return refuse(ErrorCode::not_permitted, kNotYours);
  if (to == "home" || to == "balance" || is_this_node(d_, to)) return std::nullopt;
  const MoveResult reachable = moves_.reachable(to);
  if (reachable.ok) return std::nullopt;
  return reachable.to_json();
}

awaitable<Json> Placement::place(const Request& request) {
  const pid_t pid = request.pid();
  const Asker& asker = request.asker;
  const std::string to = node_meant_by(d_, text_field(request.body, "to"));
  if (const auto refused = refusal_of(pid, to, asker)) co_return *refused;
  const u64 announcements = d_.processes.announcements(pid);
  overrule(request);
  std::erase_if(wishes_, [](const auto& each) { return each.second.use_count() == 1; });
  const WishPtr wish = wishes_[pid] = std::make_shared<Wish>();
  const Json waiting = waiting_message();
  if (!co_await request.send_interim(waiting))
    co_return refuse(ErrorCode::failed, "the client has closed the connection");
  const ManualPlacement manual(d_, pid);

  // If a user starts hundreds of programs at once, they leave one after the other and run here until then.
  const uid_t user = answerable_user(asker.pid, asker.uid);
  const std::shared_ptr<char>& of_user = under_way_.try_emplace(user, std::make_shared<char>()).first->second;
  asio::steady_timer timer(d_.io);
  while (of_user.use_count() > kMaxPlacementsPerUser && !may_administer(asker.uid)) {
    co_await net::pause(timer, milliseconds(500));
    if (!read_stat(pid)) co_return refuse(ErrorCode::no_process, fmt::format("process {} has ended", pid));
  }
  const std::shared_ptr<char> counted = of_user;  // NOLINT(performance-unnecessary-copy-initialization)

  const i64 deadline_ms = now_ms() + kPlacementTimeout_ms;
  // A move of a program whose libraries are still being loaded would have to start over.
  if (asker.pid == pid && d_.processes.announcements(pid) == announcements)
    co_await wait_for_announcement(milliseconds(100));
  while (d_.processes.look_at(pid, now_ms(), false) == nullptr) {
    if (now_ms() > deadline_ms)
      co_return refuse(ErrorCode::failed, fmt::format("process {} did not start a program that can move", pid));
    co_await wait_for_announcement(milliseconds(100));
  }
  if (wish->is_overruled)
    co_return refuse(ErrorCode::failed, fmt::format("process {} has been sent elsewhere meanwhile", pid));
  const MoveResult result = co_await move_new_program(pid, to, asker, deadline_ms);
  if (result.ok || !d_.settings.keeps_own_programs())
    spawn(d_, "keeping a placement", follow_execs(pid, to, asker, deadline_ms, wish));
  co_return result.to_json();
}

void Placement::overrule(const Request& request) {
  const auto found = wishes_.find(request.pid());
  if (found == wishes_.end() || !may_command(d_, {d_.config.name, found->first}, request.asker)) return;
  found->second->is_overruled = true;
  wishes_.erase(found);
  wake_waiters();
}

// All waiters share one timer. It is set only when it has expired, because setting it would wake the others.
awaitable<void> Placement::wait_for_announcement(milliseconds timeout) {
  if (announced_.expiry() <= std::chrono::steady_clock::now()) announced_.expires_after(timeout);
  co_await announced_.async_wait(kCompletion);
}

awaitable<MoveResult> Placement::move_new_program(pid_t pid, std::string to, Asker asker, i64 deadline_ms) {
  asio::steady_timer timer(d_.io);
  const bool overrules_stay = d_.settings.keeps_own_programs();  // A wish from before a drain does not.
  MoveResult result = co_await moves_.migrate(pid, to, asker);
  // In the middle of an exec, a process has no engine or cannot be stopped for a moment.
  const auto may_get_engine = [&] { return result.code == ErrorCode::no_engine && d_.processes.execs(pid) > 0; };
  const auto is_stopped = [&] { return read_stat(pid).value_or(ProcStat()).state == 'T'; };
  while (!result.ok &&
         (result.code == ErrorCode::stopped || (now_ms() < deadline_ms && (may_get_engine() || result.busy())))) {
    co_await net::pause(timer, milliseconds(20));
    // Ctrl-Z may meet a program at its start, and the time until it is continued does not count.
    while (is_stopped()) {
      co_await net::pause(timer, milliseconds(200));
      deadline_ms = now_ms() + kPlacementTimeout_ms;
    }
    if (d_.settings.keeps_own_programs() && !overrules_stay) break;
    result = co_await moves_.migrate(pid, to, asker);
  }
  if (!result.ok) log("process {} was to start on {}: {}", pid, to, result.reason);
  co_return result;
}

// People often start a script or wrapper that execs the real program. So every exec of the first seconds is followed.
awaitable<void> Placement::follow_execs(pid_t pid, std::string to, Asker asker, i64 deadline_ms, WishPtr wish) {
  const ManualPlacement manual(d_, pid);
  u64 seen = d_.processes.announcements(pid);  // A silent exec may have ended the first visit already.
  const bool overrules_stay = d_.settings.keeps_own_programs();
  while (!wish->is_overruled && now_ms() < deadline_ms && d_.processes.all().contains(pid)) {
    co_await wait_for_announcement(milliseconds(500));
    if (wish->is_overruled || (d_.settings.keeps_own_programs() && !overrules_stay)) break;
    const u64 count = d_.processes.execs(pid);
    if (count == seen) continue;
    seen = count;
    const Order order = order_for(d_, pid, {to, asker});
    co_await moves_.migrate(pid, order.to, order.asker);
  }
}

void Placement::follow_lock(pid_t pid) {
  if (d_.placed_by_hand.contains(pid)) return;
  if (d_.settings.keeps_own_programs()) return;  // After `omctl bring`, nothing may leave.
  if (const std::string node = node_of_lock(d_, pid); !node.empty())
    spawn(d_, "following a lock", move_to_locked_node(pid, node));
}

awaitable<void> Placement::move_to_locked_node(pid_t pid, std::string node) {
  const ManualPlacement manual(d_, pid);
  const i64 deadline_ms = now_ms() + kPlacementTimeout_ms;
  // If the process has executed another program meanwhile, it is at home again.
  for (std::optional<u64> seen;
       seen != d_.processes.execs(pid) && now_ms() < deadline_ms && !d_.settings.keeps_own_programs();) {
    seen = d_.processes.execs(pid);
    co_await move_new_program(pid, node, ourselves(), deadline_ms);
  }
}

}  // namespace omig::api
