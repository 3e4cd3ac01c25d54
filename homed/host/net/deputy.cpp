// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/deputy.h"

#include <fcntl.h>
#include <sys/socket.h>
#include <sys/syscall.h>

#include <cerrno>
#include <climits>

namespace omig::host {

long Deputy::stat(HomeFd fd, struct stat* status) {
  return call(SYS_fstat, {fd, Argument::out(writable_bytes_of(status))});
}

long Deputy::stat(HomeFd directory, const std::string& path, struct stat* status) {
  return call(SYS_newfstatat, {directory, Argument::text(path), Argument::out(writable_bytes_of(status)), 0});
}

long Deputy::statfs(HomeFd fd, struct statfs* status) {
  return call(SYS_fstatfs, {fd, Argument::out(writable_bytes_of(status))});
}

long Deputy::read(HomeFd fd, std::optional<u64> offset, std::span<u8> bytes) {
  return call(offset ? SYS_pread64 : SYS_read, {fd, Argument::out_up_to(bytes), bytes.size(), offset.value_or(0)});
}

long Deputy::socket_option(HomeFd fd, int option, std::span<u8> value) {
  const auto length = static_cast<socklen_t>(value.size());
  return call(SYS_getsockopt, {fd, SOL_SOCKET, option, Argument::out(value), Argument::in(bytes_of(length))});
}

std::string Deputy::read_file(const std::string& path) {
  constexpr size_t kMost = 1U << 20;
  constexpr size_t kAtOnce = 1U << 16;
  for (const size_t room : {kAtOnce / 2, kMost}) {
    std::string text(room, '\0');
    const long got = call(wire::kReadFileCall, {Argument::text(path),
                                                Argument::out_up_to({reinterpret_cast<u8*>(text.data()), room}), room});
    if (got == -ENOSYS) break;  // The engine is older.
    if (got < std::ssize(text) || room == kMost) return text.substr(0, std::max(got, 0L));
  }
  const long opened = call(SYS_openat, {AT_FDCWD, Argument::text(path), O_RDONLY | O_CLOEXEC});
  if (opened < 0) return "";
  const HomeFd fd{static_cast<i32>(opened)};
  std::string text;
  std::vector<u8> piece(kAtOnce);
  for (long got = 0; text.size() < kMost && (got = read(fd, std::nullopt, piece)) > 0;)
    text.append(piece.begin(), piece.begin() + got);
  call(SYS_close, {fd});
  return text;
}

// /proc/self has no descriptors once the first thread has ended, so the thread's own directory is asked.
std::string Deputy::path_of(HomeFd fd) {
  std::vector<u8> path(PATH_MAX);
  const std::string link = "/proc/thread-self/fd/" + std::to_string(fd.value);
  const long length = call(SYS_readlink, {Argument::text(link), Argument::out_up_to(path), path.size()});
  return length > 0 ? std::string(path.begin(), path.begin() + length) : "";
}

bool Deputy::process_exists(HomeTid pid) { return call(SYS_kill, {pid.value, 0}) != -ESRCH; }

}  // namespace omig::host
