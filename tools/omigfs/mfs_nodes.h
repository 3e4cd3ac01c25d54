// SPDX-License-Identifier: Apache-2.0
// What the directory mfs/ needs from homed: the nodes' names, and each user's connections to their exports. Any thread
// may use this class.
#pragma once

#include <map>

#include "lib/mfs/connection.h"
#include "tools/omigfs/caller.h"

namespace omig::tree {

class MfsNodes {
 public:
  using Names = std::map<std::string, std::string, std::less<>>;

  explicit MfsNodes(std::string state_dir) : state_dir_(std::move(state_dir)) {}

  // Returns the entries of mfs/, each with the number of the node that it stands for in a program at home.
  std::shared_ptr<const Names> names();
  // Returns the name of the node on which the process runs, or "home".
  std::string place_of(pid_t process, const Caller& caller) const;
  // Returns null, and an errno in *error, if the node does not admit the caller.
  std::shared_ptr<mfs::Connection> connect(const std::string& node, const Caller& caller, int* error);
  // Now and then homed is told, which may send the process to that node.
  void count_read(const std::string& node, pid_t process, u64 bytes);

 private:
  using Clock = std::chrono::steady_clock;
  struct Use {
    u64 bytes = 0;
    Clock::time_point at;
  };

  const std::string state_dir_;
  std::mutex mutex_;  // Protects the following fields. Nobody waits for homed or a node while holding it.
  std::shared_ptr<const Names> names_ = std::make_shared<Names>();
  Clock::time_point names_until_;
  std::map<std::tuple<std::string, uid_t, gid_t, std::vector<gid_t>>, std::shared_ptr<mfs::Connection>> connections_;
  std::map<std::pair<pid_t, std::string>, Use> uses_;
};

}  // namespace omig::tree
