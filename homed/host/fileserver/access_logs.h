// SPDX-License-Identifier: Apache-2.0
// A pool's parent has imported what its workers are about to, and the worker that stays at home is ahead of the others.
// So their access logs (lib/abi/access_log.h) fill the program's access list before any guest has run through it. One
// thread uses this class.
#pragma once

#include "homed/host/fileserver/prefetch_lists.h"
#include "homed/host/fileserver/watched_tree.h"

namespace omig::host {

class AccessLogs {
 public:
  // Reads what is new in the logs of those of the guest's parent and siblings that run its program at home. It does
  // nothing while it still has records.
  void read_relatives_of(pid_t guest, const std::string& program);
  bool has_records() const { return !records_.empty(); }
  // Enters only so many of the records that the hosts are not kept waiting.
  void enter_some(WatchedTree& tree, PrefetchLists& lists);

 private:
  struct Directory {
    std::string real_path;
    NameMessage way;  // Its links have yet to be entered.
  };

  void read_log(pid_t pid);
  void enter(const std::string& record, WatchedTree& tree, AccessList& list);

  std::map<std::pair<pid_t, u64>, u64> bytes_read_;  // The keys are a process and the address of its log.
  std::string program_;
  std::deque<std::string> records_;  // These are from that program, and have yet to be entered.
  std::map<std::string, Directory> directories_;
};

}  // namespace omig::host
