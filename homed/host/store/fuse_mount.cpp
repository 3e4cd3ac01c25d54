// SPDX-License-Identifier: Apache-2.0
#include "homed/host/store/fuse_mount.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <sched.h>
#include <sys/mount.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include "lib/base/types.h"
#include "lib/os/file.h"

namespace omig::host {
namespace {

FuseMount mount_fuse_here(uid_t user) {
  Fd device(open("/dev/fuse", O_RDWR | O_CLOEXEC | O_NONBLOCK));
  const Fd setup(device ? fsopen("fuse", FSOPEN_CLOEXEC) : -1);
  const auto set = [&](const char* key, u64 value) {
    return fsconfig(setup.get(), FSCONFIG_SET_STRING, key, std::to_string(value).c_str(), 0) == 0;
  };
  constexpr u64 kDirectoryInOctal = 40000;
  if (!setup || !set("fd", device.get()) || !set("rootmode", kDirectoryInOctal) || !set("user_id", user) ||
      !set("group_id", user) || fsconfig(setup.get(), FSCONFIG_CMD_CREATE, nullptr, nullptr, 0) != 0)
    return {};
  constexpr unsigned kAttributes = MOUNT_ATTR_RDONLY | MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOATIME;
  return {std::move(device), Fd(fsmount(setup.get(), FSMOUNT_CLOEXEC, kAttributes))};
}

// This runs in the child, and puts the descriptors in the places that its parent has reserved.
bool mount_fuse_for_parent(const FuseMount& places, uid_t uid, gid_t gid) {
  if (!write_file_in_place("/proc/self/uid_map", fmt::format("0 {} 1", uid)) ||
      !write_file_in_place("/proc/self/setgroups", "deny") ||
      !write_file_in_place("/proc/self/gid_map", fmt::format("0 {} 1", gid)))
    return false;
  const FuseMount made = mount_fuse_here(0);
  return made && dup3(made.device.get(), places.device.get(), O_CLOEXEC) >= 0 &&
         dup3(made.root.get(), places.root.get(), O_CLOEXEC) >= 0;
}

}  // namespace

// Anybody may mount FUSE in a user namespace of his own. A child enters one, and shares its descriptors with us.
FuseMount mount_fuse(uid_t user) {
  const uid_t uid = geteuid();
  const gid_t gid = getegid();
  if (uid == 0) return mount_fuse_here(user);
  if (access("/dev/fuse", R_OK | W_OK) != 0) return {};
  FuseMount places{Fd(open("/", O_PATH | O_CLOEXEC)), Fd(open("/", O_PATH | O_CLOEXEC))};
  const auto child = static_cast<pid_t>(syscall(SYS_clone, CLONE_FILES | CLONE_NEWUSER | CLONE_NEWNS, 0, 0, 0, 0));
  if (child == 0) _exit(mount_fuse_for_parent(places, uid, gid) ? 0 : 1);
  int status = -1;
  if (child < 0 || waitpid(child, &status, __WALL) != child || status != 0) return {};
  return places;
}

}  // namespace omig::host
