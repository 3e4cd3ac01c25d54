// SPDX-License-Identifier: Apache-2.0
// Whose process is it? Ours are those that have the engine mapped or can be given it, live in our pid namespace (guests
// of a lab node on the same kernel do not), run as our user (root: as anybody) and have our state directory in their
// environment. A program may overwrite its environment area (a title for ps); then its announcement or its parent
// decides.
#include "homed/process/processes.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cstdlib>
#include <cstring>

#include "homed/process/sampling.h"
#include "homed/process/streams.h"
#include "lib/base/paths.h"
#include "lib/monitor/job_usage.h"
#include "lib/os/cpu_clock.h"

namespace omig {

namespace {

constexpr i64 kLookAgain_ms = 3'000;
constexpr i64 kIdleAtHome_ms = 1'900;  // Nothing urgent changes in a process that sleeps at home.
constexpr i64 kCommandKnownFor_ms = 1'000;
constexpr u64 kLoaded_ms = 300;

// Guests, their inits and the processes of containers are never ours, and this tells it at the cost of one call.
bool is_in_other_pid_namespace(pid_t pid) {
  const auto namespace_of = [](const std::string& link) {
    struct stat status {};
    return stat(link.c_str(), &status) == 0 ? status.st_ino : 0;
  };
  static const ino_t own = namespace_of("/proc/self/ns/pid");
  const ino_t theirs = namespace_of(proc_file(pid, "ns/pid"));
  return own != 0 && theirs != 0 && theirs != own;
}

// An exec changes these, unless addresses are not randomised. Then its announcement tells of it.
std::array<u64, 3> program_run_by(const ProcStat& stat) {
  return {stat.start_ticks, stat.layout.start_code, stat.layout.env_start};
}

// A renice does not make a process run. Asking for it costs less than a microsecond.
bool was_reniced(const Process& p) {
  const auto told = p.scheduling_told.find(p.pid);
  return told != p.scheduling_told.end() && getpriority(PRIO_PROCESS, static_cast<id_t>(p.pid)) != told->second.nice;
}

}  // namespace

Processes::Processes(Onlooker& onlooker, std::string state_dir, uid_t uid)
    : onlooker_(onlooker), state_dir_(canonical_path(state_dir)), uid_(uid), serves_all_(serves_all_users(state_dir_)) {
  const auto own = namespace_pids(read_text_file("/proc/self/status").value_or(""));
  if (!own.empty()) namespace_depth_ = own.size();
}

bool Processes::announced(pid_t pid, i64 now_ms) {
  announced_.insert(pid);
  ++execs_[pid].announced;
  others_.reconsider(pid);
  return identify(pid, now_ms);
}

bool Processes::announced_by_launcher(pid_t pid, i64 now_ms) {
  Sight sight = look_closely({pid}).front();
  if (sight.engine == kHasEngine || !sight.environment || sight.state_dir != state_dir_ ||
      !environment_variable(*sight.environment, "LD_PRELOAD"))
    return false;
  sight.engine = kHasEngine;
  if (!adopt(pid, sight, now_ms, false)) return false;
  ++execs_[pid].announced;
  return true;
}

bool Processes::find_unannounced(pid_t pid, i64 now_ms) {
  const std::optional<ProcStat> stat = read_stat(pid);
  if (!stat || !has_unhandled_start(pid, *stat) || is_in_other_pid_namespace(pid) ||
      onlooker_.ask({Look::engine, pid, answerable_user(pid)}) != kHasEngine || !identify(pid, now_ms))
    return false;
  ++execs_[pid].announced;
  locked_unannounced_.erase(pid);
  return true;
}

bool Processes::has_new_program(pid_t pid, const ProcStat& stat) const {
  const auto known = processes_.find(pid);
  return !stat.is_fork && stat.layout.start_code != 0 &&
         (known == processes_.end() || known->second.layout != program_run_by(stat));
}

bool Processes::has_unhandled_start(pid_t pid, const ProcStat& stat) const {
  const auto known = processes_.find(pid);
  return has_new_program(pid, stat) || (known != processes_.end() && !stat.is_fork && known->second.program.empty() &&
                                        known->second.moves == 0 && age_ms_of(stat.start_ticks) < kYoung_ms);
}

u64 Processes::announcements(pid_t pid) const {
  const auto it = execs_.find(pid);
  return it == execs_.end() ? 0 : it->second.announced;
}

u64 Processes::execs(pid_t pid) const {
  const auto it = execs_.find(pid);
  return it == execs_.end() ? 0 : it->second.announced + it->second.silent;
}

void Processes::ended(pid_t pid) {
  if (on_exit) on_exit(pid);
  if (const auto it = processes_.find(pid); it != processes_.end()) forget(it);
}

std::map<pid_t, Process>::iterator Processes::forget(std::map<pid_t, Process>::iterator it) {
  const Process& p = it->second;
  if (p.where != Where::home) {
    // A zombie may be a main thread that has ended before the others.
    const auto stat = read_stat(p.pid);
    if (!stat || stat->start_ticks != p.start_ticks || stat->threads <= 1) ended_away_.push_back(p);
  }
  others_.reconsider(p.pid);  // The pid may be another process' by now.
  return processes_.erase(it);
}

bool Processes::scan(i64 now_ms, bool finds_new) {
  if (!processes_.empty() || !announced_.empty() || sampled_ms_ == 0) expect_new(now_ms);
  bool changed = sample_known(now_ms);
  changed = (finds_new && find_new(now_ms)) || changed;
  changed = leave_to_users_own(now_ms) || changed;
  find_workers();
  if (constexpr i64 kStoreEvery_ms = 1'000; now_ms - stored_ms_ >= kStoreEvery_ms) {
    stored_ms_ = now_ms;
    store();
  }
  std::erase_if(execs_,
                [&](const auto& item) { return !processes_.contains(item.first) && !others_.tracks(item.first); });
  std::erase_if(announced_, [&](pid_t pid) { return processes_.contains(pid) || !others_.tracks(pid); });
  return changed;
}

bool Processes::can_new_ones_wait(i64 now_ms) const {
  constexpr i64 kLongestWaitMs = 950;
  return churn.is_on(now_ms) && now_ms - searched_ms_ < kLongestWaitMs &&
         !others_.may_have_busy_newcomer([&](u64 cpu_ns) { return churn.stands_out(cpu_ns, now_ms); });
}

// What one worker of a pool has shown goes for the others. They have slept while they waited for work, and not for
// somebody at the terminal.
void Processes::find_workers() {
  std::map<std::pair<pid_t, std::string_view>, std::vector<Process*>> pools;
  for (const auto& [pid, p] : processes_)
    if (p.is_steady && !p.leads_group) pools.try_emplace({p.parent_pid, p.name});
  for (auto& [pid, p] : processes_)
    if (const auto pool = pools.find({p.parent_pid, p.name}); pool != pools.end() && !p.leads_group)
      pool->second.push_back(&p);
  for (const auto& [key, siblings] : pools) {
    for (Process* const p : siblings) {
      if (siblings.size() < 2 || p->state != 'R' || p->where != Where::home) continue;
      p->is_worker = true;
      p->meter.note_steady_thread();
    }
  }
}

bool Processes::uses_stream(const Process& p) {
  if (p.age_ms >= kYoung_ms) return false;
  const bool reads = reads_from_stream(p.pid), writes = has_own_output_pipe(p.pid, p.parent_pid);
  const Answer io = reads || writes ? onlooker_.ask({Look::io, p.pid, p.answerable}) : Answer();
  return (reads && reads_often(p.pid, io)) || (writes && feeds_stream(p.pid, io));
}

// A start and a move ask for it three times: for the history, the log and the timeline.
const std::string& Processes::command_of(const Process& process, i64 now_ms) {
  Process& p = processes_.at(process.pid);
  if (now_ms >= p.command_until_ms) {
    p.command = onlooker_.ask({Look::command, p.pid, p.answerable}).value_or("?");
    p.command_until_ms = now_ms + kCommandKnownFor_ms;
  }
  return p.command;
}

void Processes::discount_waiting_ancestors(const Process& p) {
  constexpr int kMostGenerations = 8;
  auto it = processes_.find(p.parent_pid);
  for (int i = 0; i < kMostGenerations && it != processes_.end(); ++i, it = processes_.find(it->second.parent_pid))
    if (it->second.meter.demand() > 0 && !is_runnable(it->first)) it->second.meter.forget();
}

double Processes::take_computing_cpus() {
  if (const i64 elapsed_ms = sampled_ms_ - std::exchange(computed_since_ms_, sampled_ms_); elapsed_ms > 0)
    computing_cpus_ = static_cast<double>(std::exchange(computed_ms_, 0)) / static_cast<double>(elapsed_ms);
  return computing_cpus_;
}

// Marks the next idle processes after the cursor, going round at most once.
void Processes::choose_idle(Where where, size_t count, pid_t* cursor) {
  auto it = processes_.upper_bound(*cursor);
  for (size_t seen = 0, chosen = 0; seen < processes_.size() && chosen < count; ++seen, ++it) {
    if (it == processes_.end()) it = processes_.begin();
    Process& p = it->second;
    if (p.inspect || p.where != where || (where == Where::home && sampled_ms_ - p.read_ms < kIdleAtHome_ms)) continue;
    p.inspect = true;
    *cursor = p.pid;
    ++chosen;
  }
}

bool Processes::sample_known(i64 now_ms) {
  // The clocks are read first, so that a process that runs while /proc is read is sampled again by the next scan.
  for (auto& [pid, p] : processes_) {
    const std::optional<u64> cpu_ns = process_cpu_ns(pid);
    const bool settled = p.answers && (p.where == Where::home || (p.where == Where::away && p.has_anchor));
    p.inspect = p.has_run = !settled || !cpu_ns || cpu_ns != p.idle_at_cpu_ns;
    p.inspect = p.inspect || (p.where == Where::away && was_reniced(p));
    p.idle_at_cpu_ns = cpu_ns;
  }
  const i64 quarters = std::clamp<i64>((now_ms - std::exchange(sampled_ms_, now_ms)) / 250, 1, 4);
  choose_idle(Where::home, kIdlePerScan, &home_cursor_);
  choose_idle(Where::away, kIdlePerScan * static_cast<size_t>(quarters), &away_cursor_);
  std::vector<Question> questions;
  for (auto& [pid, p] : processes_) {
    // Nothing that a sample reads can change in a deputy that does not run.
    if (p.has_run || (p.inspect && p.where == Where::home)) {
      questions.push_back({Look::anchor, pid, p.answerable});
      questions.push_back({Look::io, pid, p.answerable});
    } else {
      sample_idle(p, decay, now_ms);
    }
  }
  const std::vector<Answer> answers = onlooker_.ask(questions);
  bool any_ended = false;
  for (size_t i = 0; i < questions.size(); i += 2) {
    const auto it = processes_.find(questions[i].pid);
    if (sample(it->second, answers[i], answers[i + 1], now_ms)) continue;
    forget(it);
    any_ended = true;
  }
  return any_ended;
}

// `omctl run` has announced these to an earlier homed, and nothing else shows that a static program is ours.
void Processes::find_earlier_jobs(const std::vector<pid_t>& pids) {
  std::vector<Question> questions;
  for (const pid_t pid : pids)
    for (const Look look : {Look::environment, Look::state_dir}) questions.push_back({look, pid, answerable_user(pid)});
  const std::vector<Answer> answers = onlooker_.ask(questions);
  for (size_t i = 0; i < answers.size(); i += 2)
    if (answers[i] && environment_variable(*answers[i], monitor::kJobIdVariable) && answers[i + 1] == state_dir_)
      announced_.insert(questions[i].pid);
}

bool Processes::find_new(i64 now_ms) {
  constexpr i64 kUnexpectedEvery_ms = 1'900;  // Frequent scans are then only for guests.
  const bool expects_own = now_ms - expected_ms_ < kLookAgain_ms;
  if (!expects_own && now_ms - searched_ms_ < kUnexpectedEvery_ms) return false;
  const bool is_first = std::exchange(searched_ms_, now_ms) == 0;
  const auto is_ours = [&](pid_t pid) { return processes_.contains(pid); };
  std::vector<pid_t> due = others_.due(now_ms, is_ours, expects_own);
  std::erase_if(due, [&](pid_t pid) { return is_as_last_examined(pid) || is_in_other_pid_namespace(pid); });
  std::erase_if(strangers_, [&](const auto& item) { return !others_.tracks(item.first); });
  std::vector<Question> questions;
  for (const pid_t pid : due) questions.push_back({Look::engine, pid});
  const std::vector<Answer> answers = onlooker_.ask(std::move(questions));
  std::vector<pid_t> with_engine, without;
  for (size_t i = 0; i < due.size(); ++i) (answers[i] == kHasEngine ? with_engine : without).push_back(due[i]);
  // A process that could not be examined must not pass for one that was examined and has not run since.
  for (size_t i = 0; i < due.size(); ++i)
    if (!answers[i]) others_.retry(due[i]);
  const bool any = adopt_ours(with_engine, now_ms);
  if (is_first) find_earlier_jobs(without);
  // Whose parent has just been found.
  std::erase_if(without, [&](pid_t pid) {
    const auto stat = read_stat(pid);
    const bool is_related = stat && is_expected(*stat);
    const bool is_loading = is_related && may_be_loading(pid, *stat);
    if (is_loading) others_.reconsider(pid);  // The node's load lacks it until it is found.
    if (stat && stat->is_kernel_thread) others_.ignore(pid);
    if (stat && answers[std::ranges::lower_bound(due, pid) - due.begin()]) note_without_engine(pid, *stat);
    return !is_related || is_loading;
  });
  return adopt_ours(without, now_ms) || any;
}

Process* Processes::look_at(pid_t pid, i64 now_ms, bool asked) {
  auto it = processes_.find(pid);
  if (it != processes_.end()) {
    const auto stat = read_stat(pid);
    if (stat && stat->start_ticks == it->second.start_ticks && stat->state != 'Z' && stat->state != 'X') {
      read_where(it->second, onlooker_.ask({Look::anchor, pid, it->second.answerable}), now_ms);
      follow_silent_exec(it->second, *stat, now_ms);
      return &it->second;
    }
    forget(it);
  }
  if (!identify(pid, now_ms, asked)) return nullptr;
  return &processes_.at(pid);
}

std::optional<Process> Processes::examine(pid_t pid, i64 now_ms) {
  if (const Process* const ours = look_at(pid, now_ms, false)) return *ours;
  if (!identify(pid, now_ms, true)) return std::nullopt;
  return std::move(processes_.extract(pid).mapped());
}

bool Processes::belongs(pid_t pid, const ProcStat& stat, const Sight& sight) const {
  if (!sight.environment || !sight.state_dir) return false;  // it does not answer
  if (is_users_own(sight.environment, sight.state_dir)) return false;
  if (sight.command == "omig-stub") return false;  // A host's template has an engine, and no OMIG_DIR.
  if (announced_.contains(pid) || *sight.state_dir == state_dir_) return true;
  return !environment_variable(*sight.environment, "OMIG_DIR") && is_expected(stat);
}

bool Processes::is_expected(const ProcStat& stat) const {
  return announced_.contains(stat.pid) || stored_.find(stat.pid, stat.start_ticks) != nullptr ||
         has_known_ancestor(stat);
}

// Root's homed has the programs of all who have no homed of their own.
bool Processes::is_users_own(const Answer& environment, const Answer& state_dir) const {
  return serves_all_ && environment && state_dir && !state_dir->empty() && *state_dir != state_dir_ &&
         !environment_variable(*environment, "OMIG_DIR");
}

// Of those who have started one since. What is away stays ours until it is home.
bool Processes::leave_to_users_own(i64 now_ms) {
  if (!serves_all_ || now_ms - asked_for_own_ms_ < kLookAgain_ms) return false;
  asked_for_own_ms_ = now_ms;
  std::vector<Question> questions;
  for (const auto& [pid, p] : processes_)
    if (p.uid != uid_ && p.where == Where::home)
      for (const Look look : {Look::environment, Look::state_dir}) questions.push_back({look, pid, p.answerable});
  const std::vector<Answer> answers = onlooker_.ask(questions);
  bool any = false;
  for (size_t i = 0; i < answers.size(); i += 2) {
    if (!is_users_own(answers[i], answers[i + 1])) continue;
    forget(processes_.find(questions[i].pid));
    any = true;
  }
  return any;
}

// The first examination may have come before the loader had mapped the engine, so it takes two.
void Processes::note_without_engine(pid_t pid, const ProcStat& stat) {
  Stranger& stranger = strangers_[pid];
  const bool is_same = std::exchange(stranger.program, program_run_by(stat)) == program_run_by(stat);
  stranger.verdict = is_same ? Stranger::Verdict::without_engine : Stranger::Verdict::open;
}

bool Processes::is_as_last_examined(pid_t pid) const {
  const auto known = strangers_.find(pid);
  if (known == strangers_.end() || known->second.verdict == Stranger::Verdict::open) return false;
  const auto stat = read_stat(pid);
  if (!stat || program_run_by(*stat) != known->second.program) return false;
  return known->second.verdict == Stranger::Verdict::of_other_homed || !is_expected(*stat);
}

// Those in between may be too young to be known themselves.
bool Processes::has_known_ancestor(const ProcStat& stat) const {
  constexpr int kMostGenerations = 64;
  if (processes_.empty() && announced_.empty()) return false;
  pid_t ancestor = stat.ppid;
  for (int i = 0; i < kMostGenerations && ancestor > 1; ++i) {
    if (processes_.contains(ancestor) || announced_.contains(ancestor)) return true;
    const auto parent = read_stat(ancestor);
    if (!parent) return false;
    ancestor = parent->ppid;
  }
  return false;
}

// SCons, tox and `env -i` start their programs with an environment of their own.
bool Processes::lacks_library(pid_t pid, const ProcStat& stat) const {
  if (stat.is_fork || stat.cpu_ticks == 0) return false;
  const Linking linking = linking_of(pid);
  if (linking != Linking::dynamic) return linking == Linking::static_program;
  const uid_t user = answerable_user(pid);
  const Answer environment = onlooker_.ask({Look::environment, pid, user});
  return environment && !environment_variable(*environment, "LD_PRELOAD") &&
         onlooker_.ask({Look::engine, pid, user}) != kHasEngine;  // It may be linked with the library.
}

// On a crowded node, ld.so takes seconds for a program with hundreds of libraries. It is cheaper to move afterwards.
bool Processes::may_be_loading(pid_t pid, const ProcStat& stat) const {
  constexpr u64 kLoadersCpu_ms = 200;
  const bool is_early = age_ms_of(stat.start_ticks) < kLoaded_ms ||
                        (stat.state == 'R' && stat.threads == 1 && ticks_to_ms(stat.cpu_ticks) < kLoadersCpu_ms &&
                         linking_of(pid) == Linking::dynamic);
  return is_early && !lacks_library(pid, stat);
}

// Static programs, Go's, those that were started without our variables: known by who started them or who said so. Not
// omctl, which is about to become the program that it has announced; nor one that is being loaded and will have the
// engine in a moment.
bool Processes::can_be_given_the_engine(pid_t pid, const ProcStat& stat) const {
  if (!is_expected(stat)) return false;
  if (may_be_loading(pid, stat)) return false;
  const std::string executable = executable_of(pid);
  return !executable.empty() && !executable.ends_with("/omctl");
}

std::vector<Processes::Sight> Processes::look_closely(const std::vector<pid_t>& pids) {
  std::vector<Question> questions;
  for (const pid_t pid : pids) {
    const uid_t user = answerable_user(pid);
    for (const Look look : {Look::engine, Look::anchor, Look::io, Look::environment, Look::state_dir, Look::command})
      questions.push_back({look, pid, user});
  }
  const std::vector<Answer> answers = onlooker_.ask(questions);
  std::vector<Sight> sights;
  for (auto it = answers.begin(); it != answers.end(); it += 6)
    sights.push_back({it[0], it[1], it[2], it[3], it[4], it[5], questions[6 * sights.size()].user});
  return sights;
}

bool Processes::adopt_ours(const std::vector<pid_t>& pids, i64 now_ms) {
  const std::vector<Sight> sights = look_closely(pids);
  bool any = false;
  for (size_t i = 0; i < pids.size(); ++i) {
    if (!sights[i].environment || !sights[i].state_dir) others_.retry(pids[i]);
    any = adopt(pids[i], sights[i], now_ms, false) || any;
  }
  return any;
}

bool Processes::identify(pid_t pid, i64 now_ms, bool asked) {
  return adopt(pid, look_closely({pid}).front(), now_ms, asked);
}

bool Processes::adopt(pid_t pid, const Sight& sight, i64 now_ms, bool asked) {
  const auto stat = read_stat(pid);
  if (!stat || stat->state == 'Z' || stat->state == 'X') return false;
  if (!asked && sight.engine != kHasEngine && !can_be_given_the_engine(pid, *stat)) return false;
  const auto status = read_kernel_file(proc_file(pid, "status"));
  if (!status || namespace_pids(*status).size() != namespace_depth_) return false;
  const auto uid = effective_uid(*status);
  if (!uid || (uid_ != 0 && *uid != uid_)) return false;
  if (!belongs(pid, *stat, sight)) {
    if (sight.state_dir && sight.environment && environment_variable(*sight.environment, "OMIG_DIR"))
      strangers_[pid] = {program_run_by(*stat), Stranger::Verdict::of_other_homed};
    return false;
  }
  Process p;
  p.pid = pid;
  p.start_ticks = stat->start_ticks;
  p.layout = program_run_by(*stat);
  p.uid = *uid;
  p.answerable = sight.answerable;
  p.command = sight.command.value_or("?");
  if (sight.command && !stat->is_fork && sight.engine == kHasEngine) p.command_until_ms = now_ms + kCommandKnownFor_ms;
  take_job(p, stat->ppid, *sight.environment);
  read_where(p, sight.anchor, now_ms);
  p.since_ms = 0;
  take_sample(p, *stat, sight.io, decay, now_ms);
  const bool is_new = processes_.insert_or_assign(pid, p).second;
  const bool is_unannounced = sight.engine != kHasEngine || (!stat->is_fork && p.moves == 0 && announcements(pid) == 0);
  if (!asked && is_unannounced && p.job.locked) locked_unannounced_.insert(pid);
  if (on_found && !asked) on_found(p, *stat, *sight.environment);
  if (const auto parent = processes_.find(stat->ppid); is_new && parent != processes_.end()) {
    ++parent->second.children;
    parent->second.forked_ms = now_ms;
    if (parent->second.asleep_ms == parent->second.sampled_ms) note_asleep(parent->second, parent->second.asleep_ms);
  }
  return true;
}

// From itself, if it has only executed another program or has been stored; else from its parent. What its environment
// says counts where that is news to them, and for one whose parent has ended already.
void Processes::take_job(Process& p, pid_t parent, const std::string& environment) const {
  const auto self = processes_.find(p.pid);
  const bool same = self != processes_.end() && self->second.start_ticks == p.start_ticks;
  const auto from = same ? self : processes_.find(parent);
  if (const StoredProcesses::Entry* const stored = same ? nullptr : stored_.find(p.pid, p.start_ticks)) {
    p.job = stored->job;
    p.job_said = stored->job_said;
  } else if (from != processes_.end()) {
    p.job = from->second.job;
    p.job_said = from->second.job_said;
  }
  const auto said = environment_variable(environment, cluster::kJobVariable);
  if (!said || *said == p.job_said) return;
  p.job_said = *said;
  p.job = cluster::job_from(*said);
}

bool Processes::sample(Process& p, const Answer& anchor, const Answer& io, i64 now_ms) {
  constexpr u64 kShort_ms = 60;
  const auto stat = read_stat(p.pid);
  if (!stat || stat->start_ticks != p.start_ticks || stat->state == 'Z' || stat->state == 'X') return false;
  const u64 cpu_before_ms = p.cpu_ms;
  take_sample(p, *stat, io, decay, now_ms);
  if (p.where == Where::home && p.cpu_ms >= std::max(kShort_ms, cpu_before_ms))
    computed_ms_ += p.cpu_ms - (cpu_before_ms < kShort_ms ? 0 : cpu_before_ms);
  read_where(p, anchor, now_ms);
  follow_silent_exec(p, *stat, now_ms);
  return true;
}

// If a new program does not load libomig.so, only the missing anchor tells that its exec has brought a guest home. For
// a process that was at home anyway, the new layout does.
void Processes::follow_silent_exec(const Process& p, const ProcStat& stat, i64 now_ms) {
  if (!p.answers || p.has_anchor || stat.exiting || stat.layout.env_start == 0) return;
  if (p.where == Where::home && (program_run_by(stat) == p.layout || !lacks_library(p.pid, stat))) return;
  if (may_be_loading(p.pid, stat)) return;
  announced_.insert(p.pid);
  ++execs_[p.pid].silent;
  identify(p.pid, now_ms);
}

void Processes::read_where(Process& p, const Answer& answer, i64 now_ms) {
  p.answers = answer.has_value();
  const auto anchor = anchor_in(answer);
  p.has_anchor = anchor.has_value();
  if (!anchor) return;
  if (anchor->moves != p.moves || anchor->where != p.where) {
    p.since_ms = now_ms;
    p.scheduling_told.clear();
    if (p.limits_told != kNoUsageLimits) p.limits_told.reset();  // They may have been lifted during the move.
    p.idle_at_cpu_ns.reset();  // The next scan inspects it in its new place.
    if (anchor->where == Where::home && anchor->moves != 0) {
      p.phases.note_return();
      sharing_programs_.note_return(p.program, *anchor);
    }
    const bool is_too_dear = anchor->protection == Protected::too_dear;
    // The first such instruction may have been the only one.
    const bool is_unserved_again = anchor->where == Where::home && anchor->remote_use == RemoteUse::unserved &&
                                   std::exchange(p.has_been_unserved, true);
    if (anchor->where == Where::home &&
        (anchor->remote_use == RemoteUse::too_often || is_unserved_again || is_too_dear)) {
      begin_stay(processes_, p, is_too_dear ? Stay::Reason::checkpoints : Stay::Reason::shared_memory, now_ms);
      if (anchor->protection == Protected::no) p.left_for_sharing = p.where == Where::home ? "" : p.node;
    }
  }
  if (anchor->where != p.where) {
    p.meter = cluster::DemandMeter();
    p.growth = {};
    // Its reservation ends now, and another guest would be offered the same CPU.
    if (anchor->where == Where::home && (p.state == 'R' || p.threads > 1)) p.meter.note_steady_thread();
    p.recount = true;
  }
  p.where = anchor->where;
  p.moves = anchor->moves;
  p.node = anchor->node;
  p.images = anchor->images;
  p.parked_bytes = anchor->where == Where::home && anchor->protection == Protected::yes ? anchor->parked_bytes : 0;
  p.came_home_for = anchor->came_home_for;
  std::memcpy(p.host.address.data(), anchor->host_address, 4);
  p.host.ipv6.reset();
  if (anchor->has_ipv6_host()) p.host.ipv6 = std::to_array(anchor->host_ipv6);
  p.host.port = static_cast<u16>(anchor->host_port);
  std::memcpy(p.token.data(), anchor->token, p.token.size());
}

}  // namespace omig
