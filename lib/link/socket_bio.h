// SPDX-License-Identifier: Apache-2.0
// The socket under a TLS stream, as an OpenSSL BIO that works through an io_uring or through plain system calls.
//
// OpenSSL writes each record of at most 16 KiB on its own. This BIO collects records until flush(), so that one send
// carries many. No operation stays in flight between calls, so the socket can be polled as if there were no ring.
#pragma once

#include <openssl/bio.h>

#include <memory>
#include <vector>

#include "lib/link/ring_socket.h"

namespace omig {

class SocketBio {
 public:
  explicit SocketBio(int socket) : socket_(socket) {}
  SocketBio(const SocketBio&) = delete;
  SocketBio& operator=(const SocketBio&) = delete;

  // Returns a BIO that uses this object, or null if there is no memory. The caller owns it.
  BIO* make_bio();
  // Null selects plain system calls.
  void use_ring(std::shared_ptr<Ring> ring) { socket_.use_ring(std::move(ring)); }
  // Each read by OpenSSL waits for one slice of this patience, and then asks to be retried. Null forbids waiting.
  void charge(Patience* patience) { patience_ = patience; }
  // Sends all records that were written. After a failure errno says why.
  bool flush(Patience& patience);

 private:
  static int read(BIO* bio, char* data, size_t bytes, size_t* got);
  static int write(BIO* bio, const char* data, size_t bytes, size_t* put);
  static long control(BIO* bio, int command, long number, void* pointer);

  RingSocket socket_;
  Patience* patience_ = nullptr;
  std::vector<u8> unsent_;
  bool at_end_ = false;
};

}  // namespace omig
