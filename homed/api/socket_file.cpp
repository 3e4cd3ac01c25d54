// SPDX-License-Identifier: Apache-2.0
#include "homed/api/socket_file.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>

#include "lib/base/paths.h"
#include "lib/os/fd.h"
#include "lib/os/log.h"

namespace omig::api {

SocketFile::SocketFile(const std::string& state_dir, const std::string& name,
                       const std::function<void(const std::string& address)>& bind)
    : path_(state_dir + "/" + name) {
  unlink(path_.c_str());
  // An address holds only 107 bytes, but the path through a descriptor of the directory always fits. Clients do the
  // same, except libomig: homed finds the programs of so deep a directory by scanning.
  const Fd directory(open(state_dir.c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC));
  const bool fits = path_.size() < sizeof(sockaddr_un::sun_path);
  bind(fits ? path_ : fmt::format("/proc/self/fd/{}/{}", directory.get(), name));
  if (serves_all_users(state_dir) && chmod(path_.c_str(), 0666) != 0)
    log("{} stays closed to users: {}", path_, std::strerror(errno));
}

bool SocketFile::set_mode_bits(mode_t bits, bool are_set) {
  struct stat status{};
  return lstat(path_.c_str(), &status) == 0 && S_ISSOCK(status.st_mode) &&
         chmod(path_.c_str(), (are_set ? status.st_mode | bits : status.st_mode & ~bits) & ALLPERMS) == 0;
}

SocketFile::~SocketFile() { unlink(path_.c_str()); }

}  // namespace omig::api
