// SPDX-License-Identifier: Apache-2.0
// `lab down`: everything of a lab ends, whoever has died before.
//
// It trusts no list. Processes are found by two marks that a lab's process cannot lose by accident: it is in one of the
// lab's cgroups (inherited by every child, whatever it does to its environment), or its initial environment has the
// OMIG_DIR of a node. Cgroups are found by their name, which follows from DIR. Network, mount and UTS namespaces have
// no names and no files: they go with the last process in them. Then the files; lab.json is the last one, so that a
// `down` which is killed itself can be repeated.
#include <fcntl.h>
#include <fmt/format.h>
#include <poll.h>
#include <signal.h>
#include <sys/mount.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fstream>
#include <set>
#include <sstream>

#include "lib/os/mounts.h"
#include "lib/os/pidfd.h"
#include "tools/omctl/lab/lab_state.h"
#include "tools/omctl/lab/private_tmp.h"

namespace omig::lab {

namespace {

using Clock = std::chrono::steady_clock;
constexpr std::chrono::seconds kEndLimit{15};

// The folder, if it exists, and all below it.
void add_tree(const fs::path& top, std::vector<fs::path>& found) {
  std::error_code gone;
  if (!fs::is_directory(top, gone)) return;
  found.push_back(top);
  for (auto at = fs::recursive_directory_iterator(top, gone); at != fs::recursive_directory_iterator();
       at.increment(gone)) {
    if (gone) break;
    if (at->is_directory(gone)) found.push_back(at->path());
  }
}

// The lab's cgroups that exist, children before their parents.
std::vector<fs::path> lab_cgroups(const fs::path& dir) {
  std::vector<fs::path> found;
  for (const fs::path& root : all_cgroup_roots()) add_tree(root / cgroup_name(dir), found);
  std::sort(found.begin(), found.end());
  found.erase(std::unique(found.begin(), found.end()), found.end());
  std::reverse(found.begin(), found.end());  // a path sorts before what lies below it
  return found;
}

std::set<pid_t> cgroup_members(const fs::path& cgroup) {
  const std::vector<pid_t> pids = parse_pids(read_file(cgroup / "cgroup.procs"));
  return {pids.begin(), pids.end()};
}

// The state letter and the parent, from /proc/PID/stat.
std::pair<char, pid_t> state_and_parent(pid_t pid) {
  const auto stat = read_raw_stat(pid);
  return stat ? std::pair(stat->state, stat->ppid) : std::pair<char, pid_t>();
}

bool ended(pid_t pid) {
  char state = state_and_parent(pid).first;
  return state == 0 || state == 'Z' || state == 'X';
}

// Whoever called us, up to init: a shell that itself was given the node's OMIG_DIR shall not lose its life by asking.
std::set<pid_t> ancestors() {
  std::set<pid_t> found = {getpid()};
  for (pid_t at = getppid(); at > 1 && found.insert(at).second;) at = state_and_parent(at).second;
  return found;
}

// Kills what bears one of the lab's marks now. The pids that were still there.
std::set<pid_t> kill_round(const fs::path& dir, const std::vector<fs::path>& cgroups, const std::set<pid_t>& spared) {
  std::set<pid_t> there;
  auto kill_it = [&](pid_t pid, auto&& still_marked) {
    Fd pidfd = pidfd_of(pid);
    // Looked at again with the pidfd in hand: from here on it cannot be anybody else.
    if (!pidfd || !still_marked() || ended(pid)) return;
    there.insert(pid);
    syscall(SYS_pidfd_send_signal, pidfd.get(), SIGKILL, nullptr, 0);
  };
  for (const fs::path& cgroup : cgroups)
    for (pid_t pid : cgroup_members(cgroup))
      if (pid != getpid()) kill_it(pid, [&] { return cgroup_members(cgroup).contains(pid); });
  for (pid_t pid : list_pids())
    if (!spared.contains(pid) && !there.contains(pid) && is_member(pid, dir))
      kill_it(pid, [&] { return is_member(pid, dir); });
  return there;
}

// Until a look finds nobody. New ones may be forked behind the look, so one clean look has to follow the last kill.
std::vector<std::string> end_processes(const fs::path& dir) {
  std::vector<fs::path> cgroups = lab_cgroups(dir);
  std::set<pid_t> spared = ancestors();
  auto limit = Clock::now() + kEndLimit;
  std::set<pid_t> there;
  while (!(there = kill_round(dir, cgroups, spared)).empty()) {
    while (waitpid(-1, nullptr, WNOHANG) > 0) {  // those that `up` started itself
    }
    if (Clock::now() > limit) break;
    // Their ends are awaited, all together, before the next look.
    std::vector<Fd> pidfds;
    std::vector<pollfd> polls;
    for (pid_t pid : there) {
      pidfds.push_back(pidfd_of(pid));
      if (pidfds.back()) polls.push_back({pidfds.back().get(), POLLIN, 0});
    }
    auto left = std::chrono::duration_cast<milliseconds>(limit - Clock::now()).count();
    for (pollfd& each : polls) poll(&each, 1, static_cast<int>(std::max<long>(left / 4, 1)));
  }
  std::vector<std::string> complaints;
  for (pid_t pid : there)
    complaints.push_back(
        fmt::format("process {} ({}) does not end", pid, read_file(proc_file(pid, "comm")).substr(0, 15)));
  return complaints;
}

// What the nodes' homeds have made for their guests (homed/process/guest_group.h): BASE/VISIT/{host,guests}.
// Children before their parents.
std::vector<fs::path> guest_groups(const fs::path& dir) {
  std::vector<fs::path> found;
  for (int id = 1; id <= kMaxNodes; ++id) {
    std::istringstream lines(read_file(dir / fmt::format("node{}", id) / "guest-groups"));
    for (std::string base; std::getline(lines, base);)
      if (base.find("/omig-guests-") != std::string::npos) add_tree(base, found);
  }
  std::reverse(found.begin(), found.end());
  return found;
}

// A directory of an ended process may stay busy until the kernel is done with its death.
void remove_cgroups(const fs::path& dir, std::vector<std::string>& complaints) {
  auto limit = Clock::now() + std::chrono::seconds(5);
  std::vector<fs::path> all = guest_groups(dir);
  for (const fs::path& cgroup : lab_cgroups(dir)) all.push_back(cgroup);
  for (const fs::path& cgroup : all) {
    while (rmdir(cgroup.c_str()) != 0 && errno != ENOENT) {
      if (errno != EBUSY || Clock::now() > limit) {
        complaints.push_back(fmt::format("cannot remove the cgroup {}: {}", cgroup.string(), std::strerror(errno)));
        break;
      }
      poll(nullptr, 0, 5);  // the interval of asking again, not a guess at how long it takes
    }
  }
}

// Without root only fusermount3 may do it, and only for its user's FUSE file systems: omigfs makes one.
bool unmount_fuse(const std::string& place) {
  const pid_t child = fork();
  if (child == 0) {
    execlp("fusermount3", "fusermount3", "-q", "-u", "-z", "--", place.c_str(), nullptr);
    _exit(127);
  }
  int status = 1;
  while (waitpid(child, &status, 0) < 0 && errno == EINTR) {
  }
  return status == 0;
}

// What `up` makes in a lab's directory, and nothing else, so that a mistaken --dir costs nobody anything.
std::vector<fs::path> places_of(const fs::path& dir) {
  std::vector<fs::path> ours = {dir / "private"};
  for (int id = 0; id <= kMaxNodes; ++id) ours.push_back(dir / fmt::format("node{}", id));
  return ours;
}

void unmount_in(const fs::path& dir, std::vector<std::string>& complaints) {
  const std::vector<fs::path> ours = places_of(dir);
  std::vector<std::string> places;
  for (const Mount& mount : parse_mountinfo(read_file("/proc/self/mountinfo"))) {
    const std::string& place = mount.point;
    const auto holds = [&](const fs::path& each) { return (place + "/").rfind(each.string() + "/", 0) == 0; };
    if (std::ranges::any_of(ours, holds)) places.push_back(place);
  }
  std::reverse(places.begin(), places.end());
  for (const std::string& place : places) {
    if (umount2(place.c_str(), MNT_DETACH | UMOUNT_NOFOLLOW) == 0) continue;
    const int error = errno;
    if (error != EPERM || !unmount_fuse(place))
      complaints.push_back(fmt::format("cannot unmount {}: {}", place, std::strerror(error)));
  }
}

void remove_files(const fs::path& dir, std::vector<std::string>& complaints) {
  for (const fs::path& each : places_of(dir)) {
    std::error_code error;
    fs::remove_all(each, error);
    if (error) complaints.push_back(fmt::format("cannot remove {}: {}", each.string(), error.message()));
  }
}

// Was this directory ever taken for a lab? `up` makes the lock file first and lab.json before anything else.
bool is_lab(const fs::path& dir) {
  std::error_code ignored;
  return has_lab(dir) || fs::exists(Lock::file(dir), ignored);
}

}  // namespace

std::vector<std::string> dismantle(const fs::path& dir) {
  // Called from inside the lab (omctl lab exec 1 -- omctl lab down), we would keep the node's cgroup busy ourselves.
  for (const fs::path& cgroup : lab_cgroups(dir))
    if (cgroup_members(cgroup).contains(getpid())) {
      fs::path outside = cgroup;
      while (outside.filename() != cgroup_name(dir)) outside = outside.parent_path();
      join_cgroup(outside.parent_path(), getpid());
    }
  std::vector<std::string> complaints = end_processes(dir);
  if (!complaints.empty()) return complaints;  // what still runs keeps its files
  remove_cgroups(dir, complaints);
  if (!is_lab(dir)) return complaints;
  for (const fs::path& place : places_of(dir)) unmount_private_tmp(Node{.state_dir = place}.own_tmp());
  unmount_in(dir, complaints);
  if (has_lab(dir)) remove_files(dir, complaints);
  if (!complaints.empty()) return complaints;
  std::error_code ignored;
  for (const char* name : {"lab.json.new", "lab.json", "lab.lock"}) fs::remove(dir / name, ignored);
  fs::remove(dir, ignored);  // stays if something else is in it
  return {};
}

int down(const Options& options) {
  // The shell that runs us may be one of the lab's: its end must not be ours.
  signal(SIGHUP, SIG_IGN);
  std::optional<Lock> lock;
  if (is_lab(options.dir))
    lock.emplace(options.dir);
  else
    // Processes and cgroups of a lab whose directory somebody removed are still looked for.
    fmt::print(stderr, "omctl lab: there is no lab in {}\n", options.dir.string());
  std::vector<std::string> complaints = dismantle(options.dir);
  for (const std::string& each : complaints) fmt::print(stderr, "omctl lab down: {}\n", each);
  return complaints.empty() ? 0 : 1;
}

}  // namespace omig::lab
