// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/home_descriptors.h"

#include <linux/kcmp.h>
#include <sys/resource.h>
#include <sys/syscall.h>

#include <set>

#include "homed/host/fileserver/inspection.h"
#include "homed/process/proc.h"
#include "lib/os/proc.h"
#include "preload/engine/head.h"

namespace omig::host {
namespace {

std::string link_of_descriptor(pid_t pid, i32 fd) { return proc_file(pid, "fd/" + std::to_string(fd)); }

// A process that sleeps in these can do nothing before a child ends. A deputy has one more thread, for signals.
bool waits_for_children(pid_t pid) {
  const std::string place = read_file(proc_file(pid, "wchan"));
  const size_t threads = list_tids(pid).size();
  return (place == "do_wait" || place.contains("sigsuspend")) &&
         (threads == 1 || (threads == 2 && read_anchor(pid).value_or(Anchor()).where == Where::away));
}

// Another user's process hides its descriptors, and so does one that is not dumpable. So does a zombie, which has none.
bool is_hidden(pid_t pid) {
  return access(proc_file(pid, "fd").c_str(), R_OK) != 0 && errno == EACCES &&
         read_stat(pid).transform([](const ProcStat& stat) { return !stat.exiting; }).value_or(false);
}

// A descriptor is handed down from parent to child, so the search covers all ancestors, and the descendants of those
// who have it, of their parents, and of all in the guest's session.
bool is_sole_user(pid_t pid, i32 fd, const std::string& target, int* distant_budget) {
  int budget = 4'096;  // This counts descriptors, because other hosts wait meanwhile.
  const auto has_it = [&](pid_t other) {
    return --budget < 0 ||
           std::ranges::any_of(
               list_numbers(proc_file(other, "fd")),
               [&](i32 theirs) {
                 if (--budget < 0 || !target.starts_with("pipe:"))
                   return budget < 0 || syscall(SYS_kcmp, pid, other, KCMP_FILE, fd, theirs) == 0;
                 const std::string link = link_of_descriptor(other, theirs);
                 struct stat end{};
                 return link_target(link) == target && lstat(link.c_str(), &end) == 0 && (end.st_mode & S_IWUSR) != 0;
               });
  };
  const auto may_have_it = [&](pid_t other) { return is_hidden(other) || has_it(other); };
  if (syscall(SYS_kcmp, pid, pid, KCMP_FILE, fd, fd) != 0 || access("/proc/thread-self/children", R_OK) != 0)
    return false;
  bool does_child_hold = false;
  std::vector<pid_t> distant;
  std::vector<pid_t> between;  // An ancestor that has it goes on as soon as one of these ends.
  for (pid_t below = 0, at = pid; at > 0; below = std::exchange(at, read_stat(at).value_or(ProcStat()).ppid)) {
    const bool holds = at == pid || has_it(at);
    const bool may_go_on = at != pid && holds;  // It does when any of its children ends.
    if (at != pid) between.push_back(at);
    if (may_go_on && !std::ranges::all_of(std::exchange(between, {}), waits_for_children)) return false;
    const bool is_distant = !std::exchange(does_child_hold, holds) && !holds;
    if (is_distant && (*distant_budget < 0 || getsid(at) != getsid(pid))) continue;
    for (const pid_t tid : list_tids(at))
      for (const pid_t child : list_children(at, tid)) {
        if (child != below && is_distant) distant.push_back(child);
        if (child == below || is_distant) continue;
        // A child that has closed its copy may have handed it down before. Those of init or sshd are mostly hidden.
        if (may_go_on || (is_hidden(at) ? any_in_subtree(child, has_it) : any_in_subtree(child, may_have_it)))
          return false;
      }
  }
  // These have it only if two generations have closed their copies, so a job that is too large to search passes.
  budget = *distant_budget;
  const bool is_found = std::ranges::any_of(distant, [&](pid_t root) { return any_in_subtree(root, has_it); });
  return (*distant_budget = budget) < 0 || !is_found;
}

// Each description that writes to a pipe would get all its room as credit.
bool shares_pipe(const HomeDescriptor& found, const std::multimap<u64, HomeDescriptor>& by_inode) {
  const auto [from, to] = by_inode.equal_range(found.inode);
  return S_ISFIFO(found.mode) && std::any_of(from, to, [&](const auto& other) {
           return other.second.number != found.first_number && (other.second.flags & O_ACCMODE) != O_RDONLY;
         });
}

bool reports_uses(const std::string& info) {
  for (size_t at = 0; (at = info.find(" mask:", at + 1)) != std::string::npos;)
    if ((leading_integer<u32>(std::string_view(info).substr(at + 6), 16) & (IN_OPEN | kEventsOfUse)) != 0) return true;
  return info.contains("\nfanotify") || info.contains(" LEASE ");
}

}  // namespace

bool describe_descriptors(const NameRequest& request, Membership* membership, NameMessage* items) {
  const pid_t pid = request.pid;
  int searches_left = 16, distant_budget = 512;
  rlimit limit{};
  prlimit(pid, RLIMIT_FSIZE, nullptr, &limit);
  membership->size_limit = limit.rlim_cur;
  prlimit(pid, RLIMIT_NOFILE, nullptr, &limit);
  membership->known_below = static_cast<i32>(std::min(limit.rlim_cur, first_engine_fd(limit.rlim_max)));
  std::multimap<u64, HomeDescriptor> by_inode;
  std::set<i32> unreported;
  const size_t first_item = items->size();
  for (const i32 fd : list_numbers(proc_file(pid, "fd"))) {
    const std::string link = link_of_descriptor(pid, fd);
    const std::string target = link_target(link);
    if (fd >= membership->known_below && !target.starts_with('/')) {
      unreported.insert(fd);
      continue;
    }
    const std::string info = read_file(proc_file(pid, "fdinfo/" + std::to_string(fd)));
    if (info.empty()) continue;  // The engine has used it for a moment.
    if (reports_uses(info)) return false;
    if (info.contains("\nlock:")) membership->has_locks = 1;
    struct statx status{};
    statx(AT_FDCWD, link.c_str(), AT_STATX_DONT_SYNC, STATX_TYPE | STATX_INO, &status);
    HomeDescriptor found{fd,
                         fd,
                         leading_integer<u32>(status_field(info, "flags"), 8),
                         status.stx_mode,
                         status.stx_ino,
                         device_of(status),
                         makedev(status.stx_rdev_major, status.stx_rdev_minor)};
    const auto [from, to] = by_inode.equal_range(found.inode);
    const auto twin = std::find_if(from, to, [&](const auto& other) {
      return syscall(SYS_kcmp, pid, pid, KCMP_FILE, fd, other.second.number) == 0;
    });
    const bool is_read = (found.flags & O_ACCMODE) != O_WRONLY;
    const bool matters = is_read ? S_ISREG(found.mode)
                                 : request.join == NameRequest::Join::with_outputs &&
                                       (S_ISREG(found.mode) || target.starts_with("pipe:"));
    if (twin != to) found.first_number = twin->second.number;
    found.is_sole_user = twin == to && matters && searches_left-- > 0 && is_sole_user(pid, fd, target, &distant_budget);
    if (twin == to && (found.mode & S_IFMT) != 0) by_inode.emplace(found.inode, found);
    items->push_back(NameItem::of(NameItem::Kind::descriptor, target, found));
  }
  for (NameItem& item : std::span(*items).subspan(first_item))
    if (HomeDescriptor found = item.as<HomeDescriptor>().value_or(HomeDescriptor()); shares_pipe(found, by_inode)) {
      found.is_sole_user = 0;
      item = NameItem::of(item.kind, item.path, found);
    }
  if (!unreported.empty() && *unreported.rbegin() < UINT16_MAX)
    membership->unreported = {static_cast<u16>(*unreported.begin()), static_cast<u16>(*unreported.rbegin() + 1)};
  return true;
}

}  // namespace omig::host
