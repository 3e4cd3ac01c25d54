// SPDX-License-Identifier: Apache-2.0
// The part of Members that is about who belongs to the cluster: certificates, invitations, revocations.
#include <signal.h>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "homed/cluster/members.h"
#include "homed/cluster/named_tokens.h"
#include "homed/migrate/moves.h"
#include "lib/link/derived_key.h"
#include "lib/link/key_proof.h"
#include "lib/link/key_store.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"

namespace omig {

namespace {

constexpr milliseconds kReach{5'000};
constexpr i64 kPartWithin_ms = 30'000;
constexpr u32 kShortest_s = 10, kUsual_s = 600, kLongest_s = 7 * 24 * 3600, kMostUses = 10'000;

Json enroll_request(const std::string& secret, const std::string& key, const std::string& name) {
  return {{"op", "enroll"},
          {"secret", secret},
          {"public_key", public_key_of(key)},
          {"proof", prove_key(key, secret)},
          {"name", name}};
}

// A machine without a disk derives its key, so that it is the same node after every boot.
std::string key_of_machine(const std::string& secret, const std::string& machine) {
  ClusterKey key{};
  std::memcpy(key.data(), secret.data(), std::min(secret.size(), key.size()));
  return private_key_from(mac_of(key, machine));
}

NamedTokens named_tokens(const Daemon& d) { return {d.config.kept_dir, d.credentials.cluster()}; }

// What the founder's answer makes of us; nothing: it is malformed.
std::optional<Identity> identity_from(const Json& answer, const std::string& key, const std::string& fingerprint) {
  Identity made;
  made.key = key;
  made.certificate = text_field(answer, "certificate");
  made.cluster = text_field(answer, "cluster");
  if (fingerprint_of(made.cluster) != fingerprint || fingerprint_of(made.certificate).empty() ||
      !hex_decode(text_field(answer, "multicast"), made.multicast.data(), made.multicast.size()))
    return std::nullopt;
  return made;
}

Json no_authority(const Daemon& d, const char* what) {
  return refusal(fmt::format("{} cannot {}: only {} can, which founded the cluster; run the command there, or on a "
                             "node that has its authority.pem",
                             d.config.name, what, founder_of(d.credentials.identity().cluster)),
                 ErrorCode::not_permitted);
}

// No visit outlives a reboot, and this is written while programs wait: so it lies in memory, where it can.
std::string partners_file(const std::string& state_dir) { return state_dir + "/partners.json"; }

}  // namespace

std::map<std::string, std::string> known_partners(const std::string& state_dir) {
  std::map<std::string, std::string> partners;
  const Json json = json_from(read_text_file(partners_file(state_dir)).value_or(""));
  if (!json.is_object()) return partners;
  for (const auto& [node, identity] : json.items())
    if (identity.is_string()) partners[node] = identity.get<std::string>();
  return partners;
}

Json Members::identity() const {
  const Credentials& own = d_.credentials;
  return {{"ok", true},
          {"node", d_.config.name},
          {"identity", own.fingerprint()},
          {"cluster", own.cluster()},
          {"founder", founder_of(own.identity().cluster)},
          {"authority", own.may_admit()},
          {"tokens", named_tokens(d_).describe()},
          {"revoked", own.revocations().nodes}};
}

// Empty: nobody notices if this node belongs to another cluster from now on.
std::string Members::why_not_another_cluster() const {
  cluster::Membership alone = peers_.membership();
  alone.form = cluster::Form::alone;
  if (const std::string held = what_holds(alone, true); !held.empty()) return held;
  for (const auto& [id, seen] : d_.window.all())
    if (speaks_with_us(d_, seen.entry) && seen.alive(now_ms()))
      return fmt::format("{} belongs to a cluster with {}; run omctl leave first", d_.config.name, seen.entry.name);
  return "";
}

// Leaves the new identity uncommitted: adopt() commits it, and the end of the Change takes it back otherwise.
awaitable<Json> Members::enroll(std::string token, std::string machine, Endpoint* member) {
  const auto invitation = invitation_in(token);
  if (!invitation)
    co_return refusal("invalid join token; create one with `omctl cluster invite` on the founding node",
                      ErrorCode::invalid);
  *member = invitation->at;
  const std::string held = why_not_another_cluster();
  // We belong to it already; one that nobody there speaks to any more gets another certificate.
  if (!held.empty() && invitation->cluster == d_.credentials.cluster()) co_return Json{{"ok", true}};
  if (!held.empty()) co_return refusal(held, ErrorCode::busy);
  std::string error;
  const Peer founder = co_await call_founder(d_.io, invitation->at, invitation->cluster, kReach, &error);
  if (!founder.stream) co_return refusal(fmt::format("{}: {}", invitation->at.text(), error), ErrorCode::node_down);
  if (founder.fingerprint == d_.credentials.fingerprint())
    co_return refusal(
        fmt::format("{} is this node itself: use the token on the node that is to join", invitation->at.text()),
        ErrorCode::invalid);
  const std::string key = machine.empty() ? new_private_key() : key_of_machine(invitation->secret, machine);
  const Json request = enroll_request(invitation->secret, key, d_.config.name);
  std::optional<Json> answer;
  if (co_await net::send_json(*founder.stream, request, kReach))
    answer = co_await net::recv_json(*founder.stream, kReach);
  if (!answer)
    co_return refusal(invitation->at.text() + " does not answer; check that homed runs there and try again",
                      ErrorCode::node_down);
  if (!field(*answer, "ok", false)) co_return *answer;
  const auto made = identity_from(*answer, key, invitation->cluster);
  if (!made)
    co_return refusal(invitation->at.text() +
                      " sent an invalid certificate; check that both nodes run the same release of omig");
  if (!keep_pending_identity(d_.config.kept_dir, *made, &error)) co_return refusal(error);
  d_.credentials.begin_change(*made);
  if (const auto list = answer->find("revoked"); list != answer->end()) d_.credentials.learn(*list);
  co_return Json{{"ok", true}};
}

// A node that has left refuses all others, also those that it invites.
Json Members::admit_peers_again() {
  cluster::Membership wanted = peers_.membership();
  if (wanted.form != cluster::Form::alone) return tell();
  if (changing_) return already_changing();
  wanted.form = cluster::Form::peers;
  return adopt(wanted);
}

awaitable<Json> Members::found() {
  co_await settle();
  if (changing_) co_return already_changing();
  if (const std::string held = why_not_another_cluster(); !held.empty()) co_return refusal(held, ErrorCode::busy);
  d_.credentials.begin_change(new_cluster(d_.config.name));
  std::string backup_dir;
  if (const std::string wrong = d_.credentials.commit_change(&backup_dir); !wrong.empty()) {
    d_.credentials.abort_change();
    co_return refusal(wrong);
  }
  peers_.withdraw_invitations();
  if (const Json opened = admit_peers_again(); !field(opened, "ok", false)) co_return opened;
  log("founded a cluster as {}", d_.credentials.fingerprint());
  Json answer = identity();
  if (!backup_dir.empty()) answer["replaced_keys"] = backup_dir;
  co_return answer;
}

Json Members::invite(const Json& request) {
  if (!d_.credentials.may_admit()) return no_authority(d_, "invite nodes");
  const u32 seconds = field<u32>(request, "seconds", kUsual_s), uses = field<u32>(request, "uses", 1);
  if (request.contains("name")) return invite_by_name(text_field(request, "name"), uses);
  if (seconds < kShortest_s || seconds > kLongest_s || uses == 0 || uses > kMostUses)
    return refusal(
        fmt::format("an invitation must last from {} s to 7 days and admit from 1 to {} nodes", kShortest_s, kMostUses),
        ErrorCode::invalid);
  if (Json opened = admit_peers_again(); !field(opened, "ok", false)) return opened;
  return {{"ok", true},
          {"token", peers_.invite(std::chrono::seconds(seconds), uses)},
          {"seconds", seconds},
          {"uses", uses},
          {"address", d_.config.listen.text()}};
}

Json Members::invite_by_name(const std::string& name, u32 uses) {
  if (Json opened = admit_peers_again(); !field(opened, "ok", false)) return opened;
  const auto secret = named_tokens(d_).create(name, uses);
  if (!secret) return refusal(secret.error().message, secret.error().code);
  return {{"ok", true},
          {"token", token_of({d_.config.listen, d_.credentials.cluster(), *secret})},
          {"name", name},
          {"uses", uses},
          {"address", d_.config.listen.text()}};
}

// The token stays on record until all its nodes are revoked, so a command that fails can be repeated.
Json Members::revoke_token(const std::string& name) {
  NamedTokens tokens = named_tokens(d_);
  const auto admitted = tokens.withdraw(name);
  if (!admitted) return refusal(admitted.error().message, admitted.error().code);
  std::string wrong;
  // This node's own key is on the list if it has joined by the token and has been given the authority since.
  for (const std::string& fingerprint : *admitted)
    if (wrong.empty() && fingerprint != d_.credentials.fingerprint()) wrong = d_.credentials.revoke(fingerprint);
  peers_.follow_revocations();
  if (!wrong.empty()) return refusal(wrong);
  if (const auto removed = tokens.remove(name); !removed) return refusal(removed.error().message);
  log("revoked the token {} and its {} nodes", name, admitted->size());
  return {{"ok", true}, {"identities", *admitted}};
}

Json Members::revoke(const Json& request) {
  if (!d_.credentials.may_admit()) return no_authority(d_, "revoke nodes");
  if (request.contains("token_name")) return revoke_token(text_field(request, "token_name"));
  const std::string node = text_field(request, "node");
  const cluster::Seen* seen = d_.window.find(node);
  constexpr size_t kDigits = 32;
  u8 ignored[kDigits / 2];
  const bool is_self = node == d_.config.name || node == std::to_string(d_.config.id);
  const std::string fingerprint =
      seen != nullptr ? seen->entry.identity : is_self ? d_.credentials.fingerprint() : node;
  if (!hex_decode(fingerprint, ignored, sizeof ignored))
    return refusal(
        fmt::format("no node {} is known here; give a name from omctl nodes, or the node's fingerprint", node),
        ErrorCode::no_node);
  if (fingerprint == d_.credentials.fingerprint())
    return refusal(d_.config.name + " is this node itself; use omctl leave to take it out of the cluster",
                   ErrorCode::invalid);
  if (const std::string wrong = d_.credentials.revoke(fingerprint); !wrong.empty()) return refusal(wrong);
  peers_.withdraw_invitations();  // it may know one that is not used up
  log("revoked {} ({})", node, fingerprint);
  peers_.follow_revocations();
  const auto withdrawn = named_tokens(d_).withdraw_known_to(fingerprint);
  if (!withdrawn) return refusal(node + " is revoked, but its token is still valid: " + withdrawn.error().message);
  return {{"ok", true}, {"identity", fingerprint}, {"withdrawn_tokens", *withdrawn}};
}

// Whoever holds a process of ours or has one here may be revoked when nobody knows it any more: after a restart of this
// homed, or after it was silent for long. So its certificate is written down.
void Members::note_partners() {
  // A guest is listed a moment after it came: by then its home may have been revoked, and be forgotten.
  for (const auto& [id, seen] : d_.window.all())
    if (!seen.entry.identity.empty()) identities_[seen.entry.name] = seen.entry.identity;
  std::set<std::string> in_use;
  for (const auto& [pid, p] : d_.processes.all())
    if (p.where == Where::away) in_use.insert(p.node);
  for (const auto& [key, v] : d_.visitors.all()) in_use.insert(key.home);
  bool news = false;
  for (const std::string& node : in_use) {
    const auto identity = identities_.find(node);
    if (identity == identities_.end() || partners_[node] == identity->second) continue;
    partners_[node] = identity->second;
    news = true;
  }
  if (!news) return;
  std::erase_if(partners_, [&](const auto& each) {
    return !in_use.contains(each.first) && d_.window.find(each.first) == nullptr;
  });
  const std::string file = partners_file(d_.config.state_dir);
  if (!replace_file_for_now(file, Json(partners_).dump(2) + "\n"))
    log("cannot write {}: {}", file, error_text());
}

// Again and again: a guest that has just come is not listed yet, one that is just being moved cannot be told. What is
// not given back in time is cut off: the node that was thrown out must not go on as the user's, nor stay here.
void Members::part_from_revoked() {
  note_partners();
  struct Parting {
    std::string node;
    pid_t last_resort;
    i64 barred_until_ms;
  };
  std::map<VisitorKey, Parting> all;
  const auto add = [&](const VisitorKey& key, const std::string& node, pid_t last_resort, i64 barred_until_ms) {
    const auto partner = partners_.find(node);
    if (partner != partners_.end() && d_.credentials.revoked(partner->second))
      all[key] = {node, last_resort, barred_until_ms};
  };
  for (const auto& [pid, p] : d_.processes.all())
    if (p.where == Where::away) add({d_.config.name, pid}, p.node, pid, p.barred_until_ms);
  for (const auto& [key, visitor] : d_.visitors.all()) add(key, key.home, visitor.host_pid, visitor.barred_until_ms);
  std::erase_if(parting_since_ms_, [&](const auto& each) { return !all.contains(each.first); });
  const i64 now = now_ms();
  for (const auto& [key, parting] : all) {
    const i64 since = parting_since_ms_.try_emplace(key, now).first->second;
    if (now - since > kPartWithin_ms && kill(parting.last_resort, SIGKILL) == 0)
      log("process {} of {} was killed: {} was revoked, and it did not come home in {} s", key.pid, key.home,
          parting.node, kPartWithin_ms / 1000);
    else if (!d_.moving.contains(key) && parting.barred_until_ms <= now)
      spawn(d_, "parting from a revoked node", send_home(key, parting.node));
  }
}

awaitable<void> Members::send_home(VisitorKey key, std::string node) {
  const MoveResult result = co_await moves_.send_home(key);
  if (!result.ok)
    log("process {} of {} could not be sent home after {} was revoked: {}", key.pid, key.home, node, result.reason);
}

}  // namespace omig
