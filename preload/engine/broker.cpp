// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/broker.h"

namespace omig::engine {
namespace {

// One line on homed's control socket. Its descriptor is noted nowhere, because the lock keeps others from meeting it.
class BrokerRequest {
 public:
  BrokerRequest() {
    constexpr u64 kStreamCloseOnExec = 02000001, kSocketLevel = 1, kReceiveTimeout = 20, kSendTimeout = 21;
    constexpr i64 kPatience[2] = {5, 0};
    struct {
      u16 family = 1;  // AF_UNIX
      char path[108] = {};
    } address;
    if (!find_socket(address.path, sizeof address.path)) return;
    {
      const RoomForOurs room;
      fd_ = sys(__NR_socket, address.family, kStreamCloseOnExec);
      if (!failed(fd_)) fd_ = move_high(static_cast<int>(fd_));
    }
    if (failed(fd_)) return;
    sys(__NR_setsockopt, fd_, kSocketLevel, kReceiveTimeout, addr(kPatience), sizeof kPatience);
    sys(__NR_setsockopt, fd_, kSocketLevel, kSendTimeout, addr(kPatience), sizeof kPatience);
    for (error_ = -EINTR; error_ == -EINTR;) error_ = sys(__NR_connect, fd_, addr(&address), sizeof address);
    text(R"({"op":"broker",)");
  }
  ~BrokerRequest() {
    if (!failed(fd_)) sys(__NR_close, fd_);
  }
  BrokerRequest(const BrokerRequest&) = delete;
  BrokerRequest& operator=(const BrokerRequest&) = delete;

  void text(const char* words) {
    for (; *words != 0; ++words) put(*words);
  }
  void number(u64 value) {
    char digits[24] = {};
    append_number(digits, 0, value);
    text(digits);
  }
  void hex(const void* data, u64 bytes) {
    for (u64 i = 0; i < 2 * bytes; ++i)
      put("0123456789abcdef"[static_cast<const u8*>(data)[i / 2] >> (i % 2 == 0 ? 4 : 0) & 15]);
  }
  long ask() {
    constexpr char kDone[] = R"({"ok":true})";
    constexpr u64 kLength = sizeof kDone - 1;
    text("}\n");
    flush();
    long got = error_ == 0 ? -EINTR : error_;
    while (got == -EINTR) got = sys(__NR_recvfrom, fd_, addr(line_), sizeof line_);
    return got >= static_cast<long>(kLength) && memcmp(line_, kDone, kLength) == 0 ? 0 : -EACCES;
  }

 private:
  // The socket lies beside the only directory that the anchor names.
  static bool find_socket(char* path, u64 room) {
    constexpr char kDirectory[] = "usage/", kSocket[] = "homed.sock";
    const char* const directory = anchor().loss_directory;
    u64 length = 0;
    while (length < sizeof Anchor::loss_directory && directory[length] != 0) ++length;
    if (length < sizeof kDirectory) return false;
    length -= sizeof kDirectory - 1;
    if (length + sizeof kSocket > room) return false;
    memcpy(path, directory, length);
    memcpy(path + length, kSocket, sizeof kSocket);
    return true;
  }
  void put(char letter) {
    if (used_ == sizeof line_) flush();
    line_[used_++] = static_cast<u8>(letter);
  }
  void flush() {
    if (error_ == 0) error_ = send_plainly(static_cast<int>(fd_), line_, used_);
    used_ = 0;
  }

  long fd_ = -1, error_ = -EACCES;
  u8 line_[1'024] = {};
  u64 used_ = 0;
};

}  // namespace

// The inode keeps a request that has timed out from reaching a later socket with the same number.
long connect_by_broker(int fd, const Peer& peer) {
  u64 status[18] = {};
  sys(__NR_fstat, fd, addr(status));
  const bool is_ipv6 = wire::is_ipv6_address(peer.ipv6);
  BrokerRequest request;
  request.text(R"("fd":)");
  request.number(fd);
  request.text(R"(,"inode":)");
  request.number(status[1]);
  request.text(R"(,"port":)");
  request.number(peer.port);
  request.text(R"(,"address":")");
  request.hex(is_ipv6 ? peer.ipv6 : peer.address, is_ipv6 ? 16 : 4);
  request.text("\"");
  return request.ask();
}

long account_by_broker(const wire::Account& head, const u8* rest, u64 bytes) {
  BrokerRequest request;
  request.text(R"("account":")");
  request.hex(&head, sizeof head);
  request.hex(rest, bytes);
  request.text("\"");
  return request.ask();
}

bool lock_in_any_thread() {
  if (sys(__NR_gettid) == load(&state().ear_tid)) return lock_unless_over(block(kEarSlot));
  lock();
  return true;
}

}  // namespace omig::engine
