// SPDX-License-Identifier: Apache-2.0
// The operations that homed offers to the users of its node, as a table of {op, permission, handler}. The table knows
// no transport. A front end finds out who is asking, passes the request to call(), and delivers the answer.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "homed/cluster/stream.h"
#include "homed/process/permission.h"
#include "lib/base/error.h"

namespace omig::api {

// Delivers a message that comes before the answer, such as a progress report. Returns false if the client has gone.
using SendInterim = std::function<awaitable<bool>(const Json&)>;

struct Request {
  Json body;  // An object with the key "op", as docs/reference/json.md describes.
  Asker asker;
  SendInterim send_interim;

  pid_t pid() const { return field<pid_t>(body, "pid", 0); }
};

struct Permission {
  enum class Level {
    // Anybody may ask.
    anyone,
    // Anybody may ask, but a "pid" must not name another user's process that homed does not know. Looking at such a
    // process would adopt it and reveal its memory. The handler decides what the asker may do to a known process.
    user,
    // Only root and the user who runs homed may ask.
    administrator,
  };
  Level level = Level::administrator;
  std::string_view action;  // Completes the refusal "only root and the user whom this homed serves may ...".
};

inline constexpr Permission kAnyone{Permission::Level::anyone, ""};
inline constexpr Permission kUser{Permission::Level::user, ""};
constexpr Permission administrator(std::string_view action) { return {Permission::Level::administrator, action}; }

struct Operation {
  using Handler = std::function<awaitable<Json>(const Request&)>;

  std::string_view op;
  Permission permission;
  Handler handler;
  // Optional. Returns a refusal that applies to every user, and so comes before the check for an administrator.
  std::function<std::optional<Json>(const Request&)> precondition;
  // Optional. Estimates how long a request keeps homed from serving others, for a front end's rate limit.
  i64 (*cost_ms)(const Json& body) = nullptr;
};

// Makes a handler of a function that does not wait.
Operation::Handler immediate(std::function<Json(const Request&)> function);

Json refuse(ErrorCode code, std::string reason);

class OperationTable {
 public:
  static constexpr i64 kDefaultCost_ms = 2;

  // Says whether `pid` is a process that homed does not know and that the asker may not command.
  using IsForeignProcess = std::function<bool(pid_t pid, const Asker& asker)>;

  OperationTable(std::vector<Operation> operations, IsForeignProcess is_foreign_process);

  // Checks the permission and runs the handler. Any JSON value is a valid body; the answer always has the key "ok".
  // The request must live until the call has completed.
  awaitable<Json> call(const Request& request) const;
  i64 cost_ms(const Json& body) const;
  const std::vector<Operation>& operations() const { return operations_; }

 private:
  const Operation* find(const Json& body) const;
  std::optional<Json> refusal_of(const Request& request, const Operation* operation) const;

  std::vector<Operation> operations_;
  IsForeignProcess is_foreign_process_;
};

}  // namespace omig::api
