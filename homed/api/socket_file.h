// SPDX-License-Identifier: Apache-2.0
#pragma once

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

 private:
  std::string path_;
};

}  // namespace omig::api
