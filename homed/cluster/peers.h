// SPDX-License-Identifier: Apache-2.0
// The other daemons: gossip with them, and their requests to us.
#pragma once

#include <functional>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "homed/cluster/neighbours.h"
#include "homed/cluster/tickets.h"
#include "homed/daemon.h"
#include "homed/migrate/hosts.h"
#include "lib/cluster/discovery.h"
#include "lib/cluster/doors.h"
#include "lib/cluster/heartbeats.h"
#include "lib/cluster/unfit.h"
#include "lib/link/conversation.h"

namespace omig {

class Peers {
 public:
  Peers(Daemon& daemon, std::function<void()> on_news);
  // Called when a node turns out to be revoked, before it is forgotten.
  std::function<void()> on_revoked;

  // Listens, and talks to those whom the membership names. Throws if the address cannot be listened at.
  // `met`: whom this node knew lately; they are tried until somebody answers.
  void start(const cluster::Membership& membership, const std::vector<Endpoint>& met);
  Hosts& hosts() { return hosts_; }
  // Our load has changed: tell the others at once (at most four times a second).
  void hurry() { neighbours_.hurry(); }
  void keep_trying(std::set<Endpoint> lost) { neighbours_.set_lost(std::move(lost)); }

  // Returns whether any member has got through to this homed's port since it started or left a cluster.
  bool has_been_called() const { return has_been_called_; }

  // For a changed membership, in this order. Listens at another address; the old one is given up by `follow`. Empty:
  // done, else why not, and nothing has changed.
  std::string listen_also(const Endpoint& at);
  void listen_no_more();  // it will not be changed after all
  // From now on (d.config says the same): ends the talks to those who do not belong here any more, and what is
  // remembered of them; begins those to the new ones.
  void follow(const cluster::Membership& membership);
  const cluster::Membership& membership() const { return doors_.membership(); }
  // Tells everybody that we talk to that we leave; returns when they know, or after a second.
  awaitable<void> say_goodbye();
  // Asks a node that we do not talk to yet to hear us, who would be reached at `as`. Its news, or a refusal.
  // With `may_be_copy` it also refuses if another node has our key. Nodes that already share one go on working.
  awaitable<Json> introduce(Endpoint to, Endpoint as, bool may_be_copy);
  void take_news(const Json& message);
  // The answer to any JSON object: of a member, and of one who has no certificate yet.
  Json answer(const Peer& peer, const Json& request);
  Json admit(const Json& request);

  // A token that admits `uses` nodes within that time; the caller has seen that we may.
  std::string invite(std::chrono::seconds time, u32 uses);
  void withdraw_invitations();
  // The list of revoked nodes has changed: they are forgotten, and everybody is told.
  void follow_revocations();

 private:
  using Acceptor = std::shared_ptr<tcp::acceptor>;

  Acceptor listening(const Endpoint& at, std::string* error);
  awaitable<void> listen(Acceptor acceptor);
  void show_one_out();
  awaitable<void> serve(tcp::socket socket);
  class Standing;
  awaitable<void> serve_for_host(tcp::socket socket);
  awaitable<void> serve_newcomer(Peer& peer);
  Json gossip(const Peer& peer, const Json& request);
  Json compare_heartbeats(const Peer& peer, const Json& request);
  Json give_ticket(const Peer& peer, const Json& request);
  cluster::NodeEntry told_entry();
  Json news(Json window);
  Json answer_heartbeats(const Json& request, u32 sender);
  cluster::Differences take_heartbeats(const Json& message);
  Json offer(const Json& request);
  Json explain(const Json& request);
  struct Promise {
    Ticket ticket;
    Json request;
    Json peer;  // who asked for it
  };
  Expected<> admission(const Json& request, const Json& peer) const;

  std::string why_a_stranger(const cluster::NodeEntry& entry) const;
  void measure(const Peer& peer, const Json& answer);
  void count_as_new(u64 said_before);
  awaitable<std::optional<Json>> send_news(Neighbour& neighbour, Json window);
  awaitable<std::optional<bool>> send_heartbeats(Neighbour& neighbour);
  awaitable<bool> exchange(Neighbour& neighbour);

  Daemon& d_;
  std::function<void()> on_news_;
  Acceptor acceptor_, next_;
  cluster::Doors doors_;
  Neighbours neighbours_{d_, doors_, [this](Neighbour& neighbour) { return exchange(neighbour); }};
  Hosts hosts_{d_, [this](const Json& request, const Json& peer) { return admission(request, peer); }};
  bool leaving_ = false, has_been_called_ = false;
  cluster::Tokens tokens_{32};         // arrivals that are agreed to per second
  std::list<tcp::socket*> strangers_;  // have not proved yet that they belong here; the oldest first
  cluster::Complaints complaints_;     // that there are too many, in the log
  OneTime<std::array<u8, 16>, Promise> tickets_{1024};
  OneTime<Mac, std::chrono::seconds> invitations_{64};
};

}  // namespace omig
