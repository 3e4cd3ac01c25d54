// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <sys/types.h>

#include <functional>
#include <string>

namespace omig::api {

// The name of one of homed's unix sockets in the state directory. It is removed when this object ends.
class SocketFile {
 public:
  // Removes a stale socket and calls `bind` with the address. Root's homed then opens the socket to all users.
  SocketFile(const std::string& state_dir, const std::string& name,
             const std::function<void(const std::string& address)>& bind);
  ~SocketFile();
  SocketFile(const SocketFile&) = delete;
  SocketFile& operator=(const SocketFile&) = delete;

  // Returns false if its mode cannot be changed.
  bool set_mode_bits(mode_t bits, bool are_set);

 private:
  std::string path_;
};

}  // namespace omig::api
