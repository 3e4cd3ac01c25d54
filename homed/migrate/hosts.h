// SPDX-License-Identifier: Apache-2.0
// The hosts of this node: one for each user of each home node that has guests here. homed starts them, admits their
// visits, and passes them the connections that come to its port (docs/internals/host.md).
#pragma once

#include <functional>
#include <map>
#include <memory>

#include "homed/daemon.h"
#include "homed/migrate/link_router.h"
#include "lib/base/error.h"
#include "lib/link/conversation.h"

namespace omig {

struct HostMessage;

class Hosts {
 public:
  static constexpr size_t kMostEndsAsked = 256;

  // Decides whether a process may come. `request` is like one for a ticket; `peer` is what pass_source() was given.
  using Admission = std::function<Expected<>(const Json& request, const Json& peer)>;

  Hosts(Daemon& daemon, Admission admission) : d_(daemon), admission_(std::move(admission)) {}

  // Connects to the hosts that an earlier homed has started.
  void adopt_running();
  // Starts the shared host for this request for a ticket, if there is none, while a failure can still be answered.
  Expected<> prepare(const Json& request);
  // Passes a connection that has shown this ticket to the host for its process, which is started if there is none.
  awaitable<void> pass_source(Fd connection, Ticket ticket, Json request, Json peer);
  // Passes a link to the host that knows its token. `opening` is its hello and first record.
  awaitable<void> pass_link(Fd connection, std::vector<u8> opening);
  // Answers home's question which of its processes' visits are over already.
  Json ended_among(const Json& request) const;
  // Retires the hosts that are not needed any more, and bounds what they have stored. It is called often.
  void review(i64 now_ms);
  // The network has given this node another address.
  void note_new_address();

 private:
  struct Host;
  using HostPtr = std::shared_ptr<Host>;

  HostPtr find_for(const std::string& home, uid_t uid);
  Expected<HostPtr> start(const std::string& home, std::optional<uid_t> uid);
  Expected<HostPtr> connect(pid_t pid, const Json& record);
  awaitable<void> listen(HostPtr host);
  void take(const HostPtr& host, const Json& message);
  bool add_visit(Host& host, const Json& message, std::set<i32> pids);
  Json admit(const HostPtr& host, const Json& message);
  awaitable<void> pass_wish(HostPtr host, Json wish);
  bool may_be_for_another_node(int connection) const;
  bool fits(const Host& host) const;
  void retire(const HostPtr& host);
  void forget(const Host& host);
  void sweep_stores() const;

  Daemon& d_;
  const Admission admission_;
  LinkRouter router_;
  std::map<pid_t, HostPtr> hosts_;
  i64 swept_ms_ = 0, address_is_new_until_ms_ = 0;
};

}  // namespace omig
