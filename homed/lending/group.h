// SPDX-License-Identifier: Apache-2.0
// All users of some shared memory, while they are guests and borrow its pages (docs/internals/lending.md).
#pragma once

#include <memory>

#include "homed/daemon.h"
#include "homed/lending/directory.h"
#include "homed/process/memory_users.h"

namespace omig::lending {

class Group : public std::enable_shared_from_this<Group> {
 public:
  enum class State {
    gathering,  // Users are still becoming members.
    lending,
    ending,  // Pages are coming back.
    over,    // Members are being told.
    gone,
  };

  explicit Group(Daemon& daemon) : d_(daemon) {}

  State state() const { return state_; }
  bool is_ending() const { return state_ >= State::ending; }
  const std::map<pid_t, std::vector<View>>& members() const { return members_; }
  // Returns the members that have asked for the end, so as to come home.
  const std::set<pid_t>& ended_by() const { return ended_by_; }

  void enlist(pid_t pid, std::vector<View> views);
  // Its process has ended or runs another program.
  void remove(pid_t pid) { members_.erase(pid); }
  // Nobody but the members uses the memory.
  void begin();
  void end();

  Grant answer(pid_t pid, const Wish& wish);

 private:
  using Positions = Directory::Positions;

  u64 position_of(const View& view, u64 address) const;
  Extent extent_of(const View& view, Positions positions) const;
  Grant lend(pid_t pid, const View& view, const Wish& wish);
  // `self` keeps this object alive meanwhile.
  awaitable<void> take_back(std::shared_ptr<Group> self, pid_t pid, Mode mode, Positions pages);
  awaitable<void> wind_up(std::shared_ptr<Group> self);
  awaitable<void> deliver(pid_t pid, Json order);

  Daemon& d_;
  State state_ = State::gathering;
  std::set<pid_t> ended_by_;
  std::map<pid_t, std::vector<View>> members_;
  std::map<std::pair<u64, u64>, u64> first_positions_;  // The key is a file's device and inode.
  Directory directory_;
  u64 number_ = 0;
  std::optional<Positions> coming_back_;
  // Pages that were taken from others are not taken again before the guest has heard that they are its own.
  pid_t promised_to_ = 0;
  i64 promised_until_ms_ = 0;
};

}  // namespace omig::lending
