// SPDX-License-Identifier: Apache-2.0
// Messages with descriptors on a Unix socket of type SOCK_SEQPACKET.
#pragma once

#include <sys/socket.h>
#include <sys/types.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <span>

namespace omig {

// The kernel allows 253 (SCM_MAX_FD).
inline constexpr size_t kMostDescriptorsPerDatagram = 250;

namespace detail {
struct alignas(cmsghdr) DescriptorSpace {
  char bytes[CMSG_SPACE(kMostDescriptorsPerDatagram * sizeof(int))];
};
}  // namespace detail

// Returns false with errno set. The descriptors stay open here.
inline bool send_datagram(int socket, const void* data, size_t bytes, std::span<const int> fds = {}, int flags = 0) {
  if (fds.size() > kMostDescriptorsPerDatagram) {
    errno = EINVAL;
    return false;
  }
  iovec piece{const_cast<void*>(data), bytes};
  detail::DescriptorSpace space{};
  msghdr message{.msg_iov = &piece, .msg_iovlen = 1};
  if (!fds.empty()) {
    message.msg_control = space.bytes;
    message.msg_controllen = CMSG_SPACE(fds.size_bytes());
    const cmsghdr head{.cmsg_len = CMSG_LEN(fds.size_bytes()), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
    std::memcpy(space.bytes, &head, sizeof head);
    std::memcpy(space.bytes + CMSG_LEN(0), fds.data(), fds.size_bytes());
  }
  ssize_t sent = 0;
  do sent = sendmsg(socket, &message, flags | MSG_NOSIGNAL);
  while (sent < 0 && errno == EINTR);
  return sent >= 0;
}

// Returns the message's length, 0 at the end, or -1 with errno set. Descriptors that came with it are put into `fds`,
// whose other entries become -1; they are closed by exec, and the caller owns them.
inline ssize_t receive_datagram(int socket, void* data, size_t bytes, std::span<int> fds = {}, int flags = 0) {
  std::ranges::fill(fds, -1);
  iovec piece{data, bytes};
  detail::DescriptorSpace space{};
  msghdr message{.msg_iov = &piece, .msg_iovlen = 1};
  if (!fds.empty()) {
    message.msg_control = space.bytes;
    message.msg_controllen = CMSG_LEN(std::min(fds.size(), kMostDescriptorsPerDatagram) * sizeof(int));
  }
  ssize_t got = 0;
  do got = recvmsg(socket, &message, flags | MSG_CMSG_CLOEXEC);
  while (got < 0 && errno == EINTR);
  const cmsghdr* const head = got < 0 ? nullptr : CMSG_FIRSTHDR(&message);
  if (head != nullptr && head->cmsg_level == SOL_SOCKET && head->cmsg_type == SCM_RIGHTS)
    std::memcpy(fds.data(), space.bytes + CMSG_LEN(0), head->cmsg_len - CMSG_LEN(0));
  return got;
}

}  // namespace omig
