// SPDX-License-Identifier: Apache-2.0
#include "lib/mfs/protocol.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <netinet/in.h>
#include <sys/stat.h>

#include <cstring>

#include "lib/link/peer.h"

namespace omig::mfs {
namespace {

// The handles of FUSE mean something only to one mount.
std::string servers_handle(int fd) {
  constexpr int kOfFuse = 0x81;
  alignas(file_handle) std::array<u8, sizeof(file_handle) + MAX_HANDLE_SZ> room{};
  auto* const handle = reinterpret_cast<file_handle*>(room.data());
  handle->handle_bytes = MAX_HANDLE_SZ;
  int mount = 0;
  if (name_to_handle_at(fd, "", handle, &mount, AT_EMPTY_PATH) != 0 || handle->handle_type == kOfFuse) return "";
  return hex_encode(room.data(), sizeof(file_handle) + handle->handle_bytes);
}

}  // namespace

bool is_within_machine(int socket) {
  sockaddr_in6 ours{}, theirs{};  // An IPv4 address fits, and has its port at the same place.
  socklen_t bytes = sizeof ours;
  if (getsockname(socket, reinterpret_cast<sockaddr*>(&ours), &bytes) != 0 ||
      getpeername(socket, reinterpret_cast<sockaddr*>(&theirs), &bytes) != 0)
    return false;
  theirs.sin6_port = ours.sin6_port;
  return std::memcmp(&ours, &theirs, sizeof ours) == 0;
}

std::string fingerprint(int fd, Proof proof) {
  struct statx s{};
  if (statx(fd, "", AT_EMPTY_PATH | AT_STATX_FORCE_SYNC, STATX_BASIC_STATS, &s) != 0) return "";
  std::string version = fmt::format("{} {}.{} {}.{}", s.stx_size, s.stx_mtime.tv_sec, s.stx_mtime.tv_nsec,
                                    s.stx_ctime.tv_sec, s.stx_ctime.tv_nsec);
  if (proof == Proof::version) return version;
  const std::string handle = servers_handle(fd);
  return handle.empty() && s.stx_ctime.tv_nsec == 0 ? "" : fmt::format("{} {} {}", version, s.stx_ino, handle);
}

}  // namespace omig::mfs
