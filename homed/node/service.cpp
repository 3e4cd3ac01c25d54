// SPDX-License-Identifier: Apache-2.0
#include "homed/node/service.h"

#include <fmt/format.h>
#include <pwd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <cerrno>
#include <cstddef>
#include <cstdlib>
#include <string_view>

#include "homed/node/node.h"
#include "lib/os/fd.h"
#include "lib/os/proc.h"

namespace omig {

bool notify_ready() {
  const char* const variable = std::getenv("NOTIFY_SOCKET");
  if (variable == nullptr) return true;
  const std::string path = variable;
  unsetenv("NOTIFY_SOCKET");
  sockaddr_un address{.sun_family = AF_UNIX};
  if (path.size() >= sizeof address.sun_path) {
    errno = ENAMETOOLONG;
    return false;
  }
  path.copy(address.sun_path, path.size());
  if (path.starts_with('@')) address.sun_path[0] = '\0';  // It is an abstract address.
  constexpr std::string_view kReady = "READY=1";
  const Fd fd(socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0));
  return fd && sendto(fd.get(), kReady.data(), kReady.size(), MSG_NOSIGNAL, reinterpret_cast<sockaddr*>(&address),
                      static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + path.size())) >= 0;
}

std::optional<std::string> delegated_cgroup(const std::string& root) {
  const char* const unit = std::getenv("OMIG_GUEST_UNIT");
  if (unit == nullptr || *unit == '\0') return std::nullopt;
  const std::vector<std::string> own = cgroup_folders(root, "");
  if (own.size() < 2) return std::nullopt;
  return own[1] + "/" + unit;
}

void move_processes_to_leaf(const std::string& cgroup) {
  const std::string leaf = cgroup + "/idle";
  for (const pid_t pid : parse_pids(read_file(cgroup + "/cgroup.procs"))) {
    mkdir(leaf.c_str(), 0755);
    write_file_in_place(leaf + "/cgroup.procs", std::to_string(pid));
  }
}

std::string logout_warning(const std::string& state_dir) {
  const passwd* const user = getpwuid(geteuid());
  if (user == nullptr || !state_dir.starts_with(fmt::format("/run/user/{}/", geteuid()))) return "";
  // Only logind removes runtime directories, and only those of users who do not linger.
  if (access(fmt::format("/run/systemd/users/{}", geteuid()).c_str(), F_OK) != 0 ||
      access(fmt::format("/var/lib/systemd/linger/{}", user->pw_name).c_str(), F_OK) == 0)
    return "";
  return fmt::format("your last logout may remove {} and cut this homed off; to keep it, run: loginctl enable-linger",
                     state_dir);
}

}  // namespace omig
