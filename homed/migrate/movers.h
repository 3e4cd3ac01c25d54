// SPDX-License-Identifier: Apache-2.0
// The movers (homed/host/migrate/mover.h) that this homed has started: one for each user who has moved a program
// lately.
#pragma once

#include <sys/types.h>

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "homed/migrate/children.h"
#include "lib/base/error.h"

namespace omig {

// The credentials that a mover needs to trace a process.
struct MoverUser {
  uid_t uid = 0;
  gid_t gid = 0;
  std::vector<gid_t> groups;

  // Returns the effective credentials of a process, or nothing if it has ended.
  static std::optional<MoverUser> of(pid_t pid);
  // Only root's homed can give a mover other rights than its own.
  bool uses_homeds_rights() const;
  // NOLINTNEXTLINE(modernize-use-nullptr): clang-tidy takes the 0 of the generated comparison for a pointer.
  auto operator<=>(const MoverUser&) const = default;
};

class Movers {
 public:
  Movers(asio::io_context& io, Children& children, std::string state_dir)
      : io_(io), children_(children), state_dir_(std::move(state_dir)) {}

  // Gives an order to the user's mover, which is started if there is none, and returns its answer. Without a user,
  // the mover has homed's own rights. A mover that does not answer in time is killed once its other moves are done.
  awaitable<Expected<Json>> ask(std::optional<MoverUser> user, Json order, milliseconds timeout);
  // Gives it an order that has no answer, and perhaps a connection. If that fails, the connection is closed.
  void pass(const std::optional<MoverUser>& user, const Json& order, Fd connection);

 private:
  struct Mover;

  Expected<std::shared_ptr<Mover>> find_or_start(const std::optional<MoverUser>& user);
  awaitable<void> receive_answers(std::shared_ptr<Mover> mover);
  void after_order(const std::shared_ptr<Mover>& mover);
  void make_room();
  void forget(const Mover& mover);

  asio::io_context& io_;
  Children& children_;
  std::string state_dir_;
  std::map<std::optional<MoverUser>, std::shared_ptr<Mover>> movers_;  // Those that take new orders.
  u64 last_id_ = 0;
};

}  // namespace omig
