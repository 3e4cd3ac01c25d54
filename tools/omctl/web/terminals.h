// SPDX-License-Identifier: Apache-2.0
// The calls by which the page opens and uses shells. Only the thread of the io_context may use this class.
#pragma once

#include <map>

#include "lib/client/client.h"
#include "tools/omctl/web/assets.h"
#include "tools/omctl/web/shell.h"
#include "tools/omctl/web/xterm.h"

namespace omig::web {

class Terminals {
 public:
  Terminals(boost::asio::io_context& io, Xterm xterm) : io_(io), xterm_(std::move(xterm)) {}

  std::optional<Asset> find_asset(std::string_view name) const;
  // The "action" is open, read, write, resize or close. Bytes are in hexadecimal. A read may be answered later.
  void call(const Json& arguments, const std::function<void(Json)>& answer);

 private:
  Json open_shell(const winsize& size);

  boost::asio::io_context& io_;
  const Xterm xterm_;
  std::map<std::string, std::shared_ptr<Shell>> shells_;
};

}  // namespace omig::web
