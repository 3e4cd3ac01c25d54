// SPDX-License-Identifier: Apache-2.0
#include "lib/link/socket_bio.h"

#include <cerrno>

namespace omig {

using std::chrono::milliseconds;

BIO* SocketBio::make_bio() {
  static const BIO_METHOD* const method = [] {
    BIO_METHOD* const made = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "omig socket");
    if (made != nullptr) {
      BIO_meth_set_read_ex(made, read);
      BIO_meth_set_write_ex(made, write);
      BIO_meth_set_ctrl(made, control);
    }
    return made;
  }();
  BIO* const bio = method != nullptr ? BIO_new(method) : nullptr;
  if (bio == nullptr) return nullptr;
  BIO_set_data(bio, this);
  BIO_set_init(bio, 1);
  return bio;
}

int SocketBio::read(BIO* bio, char* data, size_t bytes, size_t* got) {
  SocketBio& self = *static_cast<SocketBio*>(BIO_get_data(bio));
  BIO_clear_retry_flags(bio);
  *got = 0;
  Patience none(milliseconds(0));
  Patience& patience = self.patience_ != nullptr ? *self.patience_ : none;
  // During a handshake, the other end answers only what it has been sent.
  if (!self.flush(patience)) return 0;
  const long result = patience.spend([&](milliseconds slice) {
    return self.socket_.transfer(RingSocket::Direction::in, {reinterpret_cast<u8*>(data), bytes}, slice);
  });
  if (result > 0) {
    *got = static_cast<size_t>(result);
    return 1;
  }
  self.at_end_ = result == 0;
  if (result == -EAGAIN) BIO_set_retry_read(bio);
  errno = static_cast<int>(-result);
  return 0;
}

int SocketBio::write(BIO* bio, const char* data, size_t bytes, size_t* put) {
  std::vector<u8>& unsent = static_cast<SocketBio*>(BIO_get_data(bio))->unsent_;
  const auto* const first = reinterpret_cast<const u8*>(data);
  unsent.insert(unsent.end(), first, first + bytes);
  *put = bytes;
  return 1;
}

long SocketBio::control(BIO* bio, int command, long /*number*/, void* /*pointer*/) {
  if (command == BIO_CTRL_EOF) return static_cast<SocketBio*>(BIO_get_data(bio))->at_end_ ? 1 : 0;
  return command == BIO_CTRL_FLUSH ? 1 : 0;
}

bool SocketBio::flush(Patience& patience) {
  const bool is_sent = socket_.transfer_all(RingSocket::Direction::out, unsent_, patience);
  // What could not be sent is dropped, so that the other end's last words can still be read.
  unsent_.clear();
  return is_sent;
}

}  // namespace omig
