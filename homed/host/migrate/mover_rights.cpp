// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/mover_rights.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <grp.h>
#include <linux/capability.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <cstring>

#include "homed/host/ptrace/proc.h"
#include "lib/os/fd.h"

namespace omig::host {
namespace {

// At level 1 no capability is needed, because libomig.so and `omctl run` allow tracers. Root moves the few others.
bool yama_needs_capability() { return read_file("/proc/sys/kernel/yama/ptrace_scope", 8).starts_with('2'); }

bool set_capabilities(u32 mask) {
  __user_cap_header_struct header{_LINUX_CAPABILITY_VERSION_3, 0};
  std::array<__user_cap_data_struct, _LINUX_CAPABILITY_U32S_3> sets{};
  sets[0].effective = sets[0].permitted = mask;
  return syscall(SYS_capset, &header, sets.data()) == 0;
}

}  // namespace

Expected<> enter_cache_directory(const std::string& state_dir, const UserRights& user) {
  const std::string parent = state_dir + "/movers";
  const std::string own = fmt::format("{}/{}", parent, user.uid);
  const auto make = [](const std::string& path) { return mkdir(path.c_str(), 0700) == 0 || errno == EEXIST; };
  if (make(parent) && make(own) && chown(own.c_str(), user.uid, user.gid) == 0 && chdir(own.c_str()) == 0) return {};
  return failure(fmt::format("cannot create {}: {}", own, std::strerror(errno)));
}

Expected<> assume_rights(const UserRights& user) {
  const u32 kept = yama_needs_capability() ? CAP_TO_MASK(CAP_SYS_PTRACE) : 0;
  // With fs.suid_dumpable=1 a change of user makes a process dumpable. The capabilities, which are kept until after
  // that is undone, keep the user from attaching in between.
  const bool done = prctl(PR_SET_KEEPCAPS, 1) == 0 && setgroups(user.groups.size(), user.groups.data()) == 0 &&
                    setresgid(user.gid, user.gid, user.gid) == 0 && setresuid(user.uid, user.uid, user.uid) == 0 &&
                    prctl(PR_SET_DUMPABLE, 0) == 0 && set_capabilities(kept) &&
                    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0;
  if (done) return {};
  return failure(fmt::format("the mover cannot become user {}: {}", user.uid, std::strerror(errno)));
}

bool may_inspect(pid_t pid) {
  // Opening its memory takes the right to trace it, and fails for an undumpable process even with CAP_SYS_PTRACE.
  const Fd memory(open(proc_file(pid, "mem").c_str(), O_RDONLY | O_CLOEXEC));
  if (!memory) return errno != EACCES && errno != EPERM;
  // Reading its limits takes the same real, effective and saved ids.
  rlimit limit{};
  return prlimit(pid, RLIMIT_STACK, nullptr, &limit) == 0 || errno != EPERM;
}

}  // namespace omig::host
