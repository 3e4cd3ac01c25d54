// SPDX-License-Identifier: Apache-2.0
// Live changes of the cluster: a map is loaded, a node joins or leaves. All of it is in two steps: whatever may be
// wrong is found first (the map, the new address, the state directory), then everything changes at once. What was said
// last is kept in DIR/membership.json and outlives homed.
#pragma once

#include <map>
#include <set>
#include <string>

#include "homed/cluster/peers.h"
#include "homed/migrate/emptying.h"

namespace omig {

// This machine's addresses that a map may name: that of --listen if it was given, else all.
std::vector<cluster::IpAddress> addresses_to_find(const Endpoint& listen, bool given);

// What an earlier homed was told while it ran counts more than the command line. A file that cannot be understood is
// logged and not used. An address that this machine has no more (DHCP, another network) is replaced (address.h).
cluster::Membership kept_membership(const std::string& kept_dir, cluster::Membership by_command_line,
                                    bool listen_given);

// Nodes that this one met lately: those that its membership names may be off when it starts.
std::vector<Endpoint> peers_met(const std::string& kept_dir);

// Nodes that held a process of ours or had one here, and the fingerprints of their certificates.
std::map<std::string, std::string> known_partners(const std::string& state_dir);

class Members {
 public:
  Members(Daemon& daemon, Moves& moves, Peers& peers, bool listen_given)
      : d_(daemon), moves_(moves), peers_(peers), listen_given_(listen_given) {}

  // Processes go home for a change; until it is made, nothing may leave or come.
  bool emptying() const { return emptying_; }

  // If we listen at another address than the one that is written down, because this machine did not have that when
  // homed began: goes back to it when it is there, and nothing is away or here.
  awaitable<void> return_to_address();

  // With --listen 0.0.0.0 homed may start before the network does. It then advertises loopback until there is more.
  // Unless --listen has named an address, it also takes another while the machine lacks the usual one.
  awaitable<void> wait_for_address();

  // Of the living, for peers_met(); now and then.
  void remember_peers();

  // {"op":"map"}: {"ok","form","id","address","map"}; `map` only if it goes by one.
  Json tell() const;

  // The others, one at a time. The caller has checked the asker's permission (homed/api/control.cpp).
  // {"op":"load_map","map":TEXT,"name":WHAT IT IS CALLED,"force":BOOL,"only_idle":BOOL}: from now on the cluster is
  // what TEXT says. A process or guest that it would cut off, or (only_idle) any that is away, is a refusal, or goes
  // home first (force).
  awaitable<Json> load_map(Listener listener, Json request);
  // {"op":"leave","force":BOOL}: out of the cluster; what is away or here goes home first (force) or is a refusal.
  awaitable<Json> leave(Listener listener, Json request);
  // {"op":"stop","clear_cache":BOOL}: empties the node and ends homed, with its membership and settings unchanged. The
  // answer goes through `send`, because it must be written before the end.
  awaitable<Json> stop(Listener listener, Json request, Listener::Send send);
  // {"op":"join","member":"A.B.C.D:PORT","discovered":BOOL}: among the nodes of that one's cluster, which is ours.
  // {"op":"join","token":TEXT}: gets a certificate of the cluster that the token invites to, and joins its node.
  // The keys change only if the join succeeds; "replaced_keys" in the answer names the copy of the old ones.
  awaitable<Json> join(Json request);

  // {"op":"cluster"}: {"ok","node","identity","cluster","founder","authority","revoked"}: fingerprints; authority: this
  // node admits and revokes.
  Json identity() const;
  // {"op":"found"}: a new cluster, of this node alone. The answer is that of "cluster", with "replaced_keys".
  awaitable<Json> found();
  // {"op":"invite","seconds":N,"uses":N}: {"ok","token"}.
  Json invite(const Json& request);
  // {"op":"revoke","node":NAME, number or fingerprint}: it is thrown out of the cluster, everywhere.
  Json revoke(const Json& request);
  void note_partners();  // also before revoked nodes are forgotten: for Peers::on_revoked
  // Brings home what is on a revoked node, and sends home what is from there.
  void part_from_revoked();

 private:
  struct Change;
  static Json already_changing();
  std::string what_holds(const cluster::Membership& wanted, bool only_idle) const;
  awaitable<void> settle();
  awaitable<Json> go_home(Listener& listener);
  Json adopt(const cluster::Membership& wanted);
  Json admit_peers_again();
  std::string why_not_another_cluster() const;
  awaitable<Json> enroll(std::string token, std::string machine, Endpoint* member);
  Json invite_by_name(const std::string& name, u32 uses);
  Json revoke_token(const std::string& name);
  awaitable<Json> join_by_map(Endpoint inviting);
  awaitable<Json> join_member(Endpoint member, bool discovered);
  awaitable<void> send_home(VisitorKey key, std::string node);

  Daemon& d_;
  Moves& moves_;
  Peers& peers_;
  bool listen_given_;
  bool changing_ = false, emptying_ = false;
  std::vector<Endpoint> met_ = peers_met(d_.config.kept_dir);  // as written down
  bool in_company_ = false;                                    // since homed began
  u32 adopted_ = 0;                                            // memberships, since homed began
  std::map<std::string, std::string> identities_;              // by name, of all nodes seen since homed began
  std::map<std::string, std::string> partners_ = known_partners(d_.config.state_dir);  // by name: their certificates
  std::map<VisitorKey, i64> parting_since_ms_;
};

}  // namespace omig
