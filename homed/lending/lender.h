// SPDX-License-Identifier: Apache-2.0
// Decides when the users of shared memory become a group that borrows its pages, and when they stop being one
// (docs/internals/lending.md).
#pragma once

#include <memory>

#include "homed/migrate/moves.h"
#include "homed/process/memory_users.h"

namespace omig::lending {

class Group;

class Lender {
 public:
  Lender(Daemon& daemon, Moves& moves);

  // This is called after each scan.
  void review();

 private:
  using GroupPtr = std::shared_ptr<Group>;
  using File = std::pair<u64, u64>;  // These are a device and an inode.
  struct Entry {
    GroupPtr group;
    std::vector<pid_t> expected;  // They are being gathered.
    i64 began_ms = 0;             // This is 0 unless pages are lent, or were at the last review.
    i64 spread_ms = 0;            // A member last ran on another node then.
  };
  struct Progress {
    std::string problem;
  };
  struct Bar {
    i64 until_ms = 0;
    u32 count = 0;
  };

  struct Postponed {
    i64 until_ms = 0;
    std::string node;
  };

  Json answer(const std::string& asker, const Json& request);
  GroupPtr group_of(pid_t pid) const;
  bool is_expected(pid_t pid) const;
  std::optional<Users> users_of(pid_t pid);
  GroupPtr adopt_orphans(pid_t pid);
  bool awaits_reason(const Process& user) const;
  void consider(pid_t pid, const std::string& node);
  // Returns true if the memory is barred. If that ends soon, the process is considered again then.
  bool postpone_if_barred(pid_t pid, const std::string& node, const std::vector<View>& views);
  void bar(const std::vector<View>& views, i64 first_ms);
  awaitable<void> gather(GroupPtr group, pid_t first, Users users, std::map<pid_t, std::string> nodes);
  awaitable<void> send_out(GroupPtr group, pid_t pid, std::vector<View> views, std::string node,
                           std::shared_ptr<Progress> progress);
  bool are_all_members(const Group& group, pid_t first);
  void review(Entry& entry);
  awaitable<void> bring_home(pid_t pid);

  Daemon& d_;
  Moves& moves_;
  std::vector<Entry> groups_;
  std::map<File, Bar> bars_;
  std::map<pid_t, Postponed> postponed_;
  std::map<pid_t, i64> enders_;  // The way home of each has ended a group at that time.
};

}  // namespace omig::lending
