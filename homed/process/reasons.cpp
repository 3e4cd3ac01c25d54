// SPDX-License-Identifier: Apache-2.0
#include "homed/process/reasons.h"

#include <elf.h>
#include <fcntl.h>
#include <sched.h>
#include <sys/personality.h>
#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <climits>
#include <set>
#include <utility>
#include <vector>

#include "homed/process/movable.h"
#include "homed/process/named_files.h"
#include "homed/process/proc.h"
#include "homed/process/remote_mappings.h"
#include "lib/os/open_descriptors.h"

namespace omig {

namespace {

using Reason = std::optional<std::string>;

// Filters that this program inherited as well (a container's) do not count: the deputy lives with them as we do.
u64 inherited_filters() {
  static const u64 count = leading_integer<u64>(status_field(read_text_file("/proc/self/status").value_or(""), "Seccomp_filters"));
  return count;
}

// Whether we could trace it; who may order it about is another question (permission.h).
Reason why_credentials(const std::string& status) {
  const uid_t own = geteuid();
  if (own == 0) return std::nullopt;
  for (const u32 uid : status_ids(status, "Uid"))
    if (uid != own) return "it is another user's process";
  return std::nullopt;
}

Reason why_thread(const std::string& status, const ProcStat& stat, const ReasonsQuery& query) {
  const u64 mode = leading_integer<u64>(status_field(status, "Seccomp"));
  const u64 filters = leading_integer<u64>(status_field(status, "Seccomp_filters"));
  if (mode == 1 || (mode == 2 && filters > inherited_filters() + query.held)) return "it has its own seccomp filter";
  if (stat.rt_policy == SCHED_FIFO || stat.rt_policy == SCHED_RR || stat.rt_policy == SCHED_DEADLINE)
    return "it uses real-time scheduling; chrt --other --pid 0 PID turns that off";
  if (status_field(status, "x86_Thread_features").find("shstk") != std::string_view::npos)
    return "it uses a shadow stack";
  return std::nullopt;
}

Reason why_threads(pid_t pid, const ReasonsQuery& query) {
  const std::string task = proc_file(pid, "task/");
  for (const pid_t tid : list_tids(pid)) {
    const auto status = read_text_file(task + std::to_string(tid) + "/status");
    const auto stat = read_thread_stat(pid, tid);
    if (!status || !stat) continue;  // it ended meanwhile
    if (auto reason = why_thread(*status, *stat, query)) return reason;
  }
  return std::nullopt;
}

struct Mapping {
  SharedMapping seen;
  std::string range;  // as in the file, "start-end"
  std::string flags;  // " rd wr mr mw "
  bool shared = false;
  bool pkey = false;

  // Every flag has two letters, so no match can span two of them.
  bool flag(const char* name) const { return flags.find(name) != std::string::npos; }
  // VM_MAYWRITE says what the program could do with mprotect, whatever the mapping's protection is now.
  bool shared_writable() const { return shared && (flag("mw") || (flag("sh") && flag("wr"))); }
};

// A mapping's first line.
std::optional<Mapping> parse_mapping(std::string_view line) {
  const auto parsed = parse_mapping_line(line);
  if (!parsed) return std::nullopt;
  Mapping m;
  m.seen = {parsed->start, parsed->end, parsed->offset, parsed->device, parsed->inode, std::string(parsed->path)};
  m.range = std::string(line.substr(0, line.find(' ')));
  m.shared = parsed->shared;
  return m;
}

Reason why_mapping(const Mapping& m, const ReasonsQuery& query) {
  if (m.seen.start >= kEngineBase && m.seen.start < kEngineEnd) return std::nullopt;  // the engine's own
  const std::string where = " " + m.range + (m.seen.path.empty() ? "" : " " + m.seen.path);
  if (m.shared && m.seen.path.starts_with("anon_inode:[io_uring]")) return "it uses io_uring";
  if (m.shared && m.seen.path.starts_with("/[aio]")) return "it uses asynchronous I/O (io_setup)";
  if (m.flag("sl") && !m.seen.path.starts_with("[v")) return "it has sealed memory (mseal)";
  if (m.flag("gu") && (m.shared || m.seen.path.ends_with(" (deleted)")))
    return "it has had a guard region in the mapping" + where;
  if (m.flag("ht")) return "it has the huge-page mapping" + where;
  if (m.flag("um") || m.flag("ui") || (m.flag("uw") && !query.ignore_tracer)) return "it uses userfaultfd";
  if (m.pkey) return "it uses memory protection keys";
  if ((m.flag("io") || m.flag("pf")) && !m.seen.path.starts_with("[v")) return "it has the device mapping" + where;
  return std::nullopt;
}

// smaps: a line per mapping that starts with its range, then indented-less "Name: value" lines of it.
// Visits each mapping until the visit has a reason.
template <typename Visit>
Reason for_each_mapping(std::string_view smaps, const Visit& visit) {
  Mapping current;
  while (!smaps.empty()) {
    const size_t end = std::min(smaps.find('\n'), smaps.size());
    const std::string_view line = smaps.substr(0, end);
    smaps.remove_prefix(std::min(end + 1, smaps.size()));
    if (line.starts_with("VmFlags:")) {
      current.flags = std::string(line.substr(8)) + " ";
      if (auto reason = visit(current)) return reason;
    } else if (line.starts_with("ProtectionKey:")) {
      current.pkey = line.find_first_of("123456789") != std::string_view::npos;
    } else if (!line.empty() && line[0] >= 'A' && line[0] <= 'Z') {
      continue;  // Most lines are counters, and an address begins with no capital.
    } else if (auto mapping = parse_mapping(line)) {
      current = std::move(*mapping);
    }
  }
  return std::nullopt;
}

void note_advice(const Mapping& m, std::vector<AdvisedRange>* advised) {
  if (m.seen.path.starts_with("[v")) return;
  const AdvisedRange range{m.seen.start, m.seen.end,   m.flag("dc"),
                           m.flag("wf"), m.flag("dd"), m.flag("gd") && m.seen.path != "[stack]"};
  if (range.dont_fork || range.wipe_on_fork || range.dont_dump || range.grows_down) advised->push_back(range);
}

constexpr const char* kEnded = "it has ended";
constexpr const char* kLocked = "it has locked memory (mlock)";

// The guest maps a file in its place, which can neither grow nor be wiped.
bool can_stay_behind(pid_t pid, const Mapping& locked) {
  const bool is_engines = locked.seen.start >= kEngineBase && locked.seen.start < kEngineEnd;
  return !is_engines && !locked.shared && !locked.flag("gd") && !locked.flag("wf") && can_have_remote_mappings(pid) &&
         is_unused_pool(pid, locked.seen);
}

bool has_ended(const std::optional<ProcStat>& stat) {
  return !stat || stat->state == 'Z' || stat->state == 'X' || stat->exiting;
}

}  // namespace

Expected<MemoryFacts> check_memory(pid_t pid, const ReasonsQuery& query, OtherProcesses others) {
  const auto smaps = read_text_file(proc_file(pid, "smaps"), 256 << 20);
  if (!smaps && has_ended(read_stat(pid))) return failure(ErrorCode::no_process, kEnded);
  if (!smaps)
    return failure("its mappings cannot be read; it may be another user's or not dumpable, which needs root's homed");
  std::vector<SharedMapping> candidates, locked;
  std::vector<AdvisedRange> advised;
  auto reason = for_each_mapping(*smaps, [&](const Mapping& m) -> Reason {
    if (m.flag("lo") && m.seen.path != "[vdso]") {
      if (!can_stay_behind(pid, m)) return kLocked;
      locked.push_back({.start = m.seen.start, .end = m.seen.end, .path = kLockedPath, .remote = true});
    }
    note_advice(m, &advised);
    if (m.shared) {
      candidates.push_back(m.seen);
      candidates.back().writable = m.shared_writable();
    }
    return why_mapping(m, query);
  });
  if (reason) return failure(*reason);
  if (candidates.empty()) return MemoryFacts{std::move(locked), std::move(advised)};
  if (can_have_remote_mappings(pid)) {
    auto chosen = choose_remote_mappings(pid, std::move(candidates), query, others);
    if (!chosen) return failure(chosen.error());
    std::ranges::copy(locked, std::back_inserter(*chosen));
    return MemoryFacts{std::move(*chosen), std::move(advised)};
  }
  reason = why_named_file(pid, candidates);
  if (reason) return failure(*reason);
  // A view that cannot be written belongs to a segment if another view can. If none can, it may be the reader's end of
  // memory that others write.
  std::set<std::pair<u64, u64>> files_written;  // a program may have 65,530 mappings
  for (const SharedMapping& m : candidates)
    if (m.writable) files_written.emplace(m.device, m.inode);
  const MemoryFiles memory(pid);
  std::vector<SharedMapping> segments, asked;
  for (const SharedMapping& m : candidates) {
    const bool written = files_written.contains({m.device, m.inode});
    if (written) segments.push_back(m);
    if (written || memory.contains(m.path, m.device)) asked.push_back(m);
  }
  if (!asked.empty() && !query.leave_others) {
    if (others == OtherProcesses::hidden)
      return failure(ErrorCode::needs_root, "only root can see who shares its memory");
    reason = why_shared(pid, asked, query.may_look);
    if (reason) return failure(*reason);
  }
  return MemoryFacts{std::move(segments), std::move(advised)};
}

namespace {

// A process without the engine gets it when it is to move, if it can use it.
Expected<> check_engine_can_be_given(pid_t pid) {
  const std::string base = "/proc/" + std::to_string(pid);
  const auto environment = read_text_file(base + "/environ");
  if (environment && environment_variable(*environment, "OMIG_DISABLE") == "1")
    return failure("moving it is disabled by OMIG_DISABLE=1; start it without that variable");
  char ident[EI_CLASS + 1] = {};
  const int exe = open((base + "/exe").c_str(), O_RDONLY | O_CLOEXEC);
  const bool known = exe >= 0 && pread(exe, ident, sizeof ident, 0) == sizeof ident;
  if (exe >= 0) close(exe);
  if (!known && has_ended(read_stat(pid))) return failure(ErrorCode::no_process, kEnded);
  if (!known)
    return failure(ErrorCode::no_engine,
                   "its program cannot be read, or it is not dumpable; omctl run or root's homed may help");
  if (std::string_view(ident, SELFMAG) != ELFMAG || ident[EI_CLASS] != ELFCLASS64)
    return failure("it is not a 64-bit program");
  return {};
}

std::string namespace_of(const std::string& pid, const std::string& kind) {
  char text[64];
  const ssize_t length = readlink(("/proc/" + pid + "/ns/" + kind).c_str(), text, sizeof(text));
  return length > 0 ? std::string(text, static_cast<size_t>(length)) : "";
}

// Its deputy could not connect. Each attempt would freeze it for seconds, and count against the target.
bool is_cut_off_from_network(pid_t pid) {
  static const std::string own = namespace_of("self", "net");
  const std::string theirs = namespace_of(std::to_string(pid), "net");
  if (theirs.empty() || theirs == own) return false;
  const std::string routes = read_file(proc_file(pid, "net/route")) + read_file(proc_file(pid, "net/ipv6_route"));
  return std::ranges::all_of(split_at(routes, '\n'), [](std::string_view line) {
    return line.empty() || line.starts_with("Iface\t") || line.ends_with(" lo");
  });
}

// A guest and its children get the mover's clocks and pids. A pid namespace without a process has no name yet.
Reason why_namespaces(pid_t pid) {
  static const std::string own_pids = namespace_of("self", "pid"), own_time = namespace_of("self", "time");
  const std::string time = namespace_of(std::to_string(pid), "time_for_children");
  if (!time.empty() && time != own_time) return "it has a time namespace of its own";
  if (namespace_of(std::to_string(pid), "pid_for_children") == own_pids) return std::nullopt;
  const std::string pids = namespace_of(std::to_string(pid), "pid");
  if (pids.empty() || has_ended(read_stat(pid))) return std::nullopt;
  return pids == own_pids ? "its children get a pid namespace of their own" : "it runs in a pid namespace of its own";
}

}  // namespace

std::vector<AdvisedRange> advised_ranges(pid_t pid) {
  std::vector<AdvisedRange> advised;
  const auto smaps = read_text_file(proc_file(pid, "smaps"), 256 << 20);
  for_each_mapping(smaps.value_or(""), [&](const Mapping& m) -> Reason {
    note_advice(m, &advised);
    return std::nullopt;
  });
  return advised;
}

Expected<> check_process(pid_t pid, const ReasonsQuery& query) {
  const auto status = read_text_file(proc_file(pid, "status"));
  const auto stat = read_stat(pid);
  if (!status || !stat) return failure(ErrorCode::no_process, "no such process (see omctl ps)");
  if (has_ended(stat)) return failure(ErrorCode::no_process, kEnded);
  const bool is_alone = stat->threads == 1;  // Then the files of its thread say the same as its own.
  if (const auto first = is_alone ? stat : read_thread_stat(pid, pid); first && first->state == 'Z')
    return failure("its first thread has ended");
  if (auto reason = why_credentials(*status)) return failure(*reason);
  if (status_field(*status, "Kthread") == "1") return failure("it is a kernel thread");
  if (!has_engine(pid)) {
    if (auto possible = check_engine_can_be_given(pid); !possible) return possible;
  }
  if (auto reason = why_namespaces(pid)) return failure(*reason);
  if (is_cut_off_from_network(pid)) return failure("its network namespace has no route to other nodes");
  if ((leading_integer<u32>(read_file(proc_file(pid, "personality")), 16) & READ_IMPLIES_EXEC) != 0)
    return failure("all its memory is executable (setarch -X)");
  const std::string_view tracer = status_field(*status, "TracerPid");
  if (!query.ignore_tracer && tracer != "0" && !tracer.empty())
    return failure("it is traced by " + std::string(tracer) + "; detach that debugger first");
  if (auto reason = is_alone ? why_thread(*status, *stat, query) : why_threads(pid, query)) return failure(*reason);
  if (locked_bytes(*status) > kMostLockedBytes) return failure(kLocked);
  return check_shared_tables(pid, stat->ppid, query.ignore_tracer);
}

std::optional<std::string> why_stays(pid_t pid, const ReasonsQuery& query, MemoryFacts* facts) {
  const auto within_limits = [&] {
    const std::string maps = read_file(proc_file(pid, "maps"), 64 << 20);
    return check_limits(pid, list_tids(pid).size(), static_cast<u64>(std::ranges::count(maps, '\n')));
  };
  const auto descriptors = [&] { return OpenDescriptors(pid).check_movable(); };
  auto found = check_process(pid, query).and_then(descriptors).and_then(within_limits).and_then([&] {
    return check_memory(pid, query, OtherProcesses::visible);
  });
  if (!found) return found.error().message;
  if (facts != nullptr) *facts = std::move(*found);
  return std::nullopt;
}

}  // namespace omig
