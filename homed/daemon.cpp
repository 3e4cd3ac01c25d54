// SPDX-License-Identifier: Apache-2.0
#include "homed/daemon.h"

#include <algorithm>

#include "homed/node/node.h"
#include "lib/base/node_name.h"
#include "lib/cluster/ip_address.h"
#include "lib/os/proc.h"

namespace omig {

cluster::NodeEntry own_entry(Daemon& d) { return own_entry(d, d.serving.lasting()); }

cluster::NodeEntry own_entry(Daemon& d, double serving_cpus) {
  cluster::NodeEntry entry;
  entry.id = d.config.id;
  entry.name = d.config.name;
  entry.endpoint = d.config.listen;
  entry.versions = wire::kSpoken;
  entry.identity = d.credentials.fingerprint();
  entry.incarnation = d.incarnation;
  entry.seq = ++d.entry_seq;
  entry.cpus = d.config.cpus;
  entry.speed = d.config.speed;
  for (const auto& [pid, p] : d.processes.all()) {
    if (p.where != Where::home && p.node != d.config.name) ++entry.away;
    if (p.where == Where::home && !d.moving.contains({d.config.name, pid})) entry.runnable += p.meter.demand();
  }
  for (const auto& [key, v] : d.visitors.all()) {
    if (key.home != d.config.name) ++entry.guests;
    if (!d.moving.contains(key)) entry.runnable += v.meter.demand();
  }
  entry.runnable += d.other_work.threads() + d.processes.unexamined_load;
  // Deputies count by the CPU time that they use. On a busy home they are mostly runnable, however little they need.
  entry.runnable += cluster::load_of_serving(serving_cpus, entry.runnable, entry.cpus);
  entry.accepts = !d.settings.block && !d.settings.quiet && !d.owner_needs_it;
  entry.reserved = d.visitors.reserved(now_ms());
  entry.told = d.average.told();
  entry.coming = d.coming.per_s(now_ms(), cluster::DecayKind::fast, {});
  entry.free_bytes = d.memory.free_bytes - std::min(d.memory.free_bytes, d.visitors.reserved_bytes(now_ms()));
  entry.total_bytes = d.memory.total_bytes;
  entry.real_free_bytes = d.memory.real_free_bytes;
  entry.utilisation = d.utilisation;
  entry.activity = d.activity;
  entry.activity.remote_admin = d.settings.remote_admin;
  entry.activity.owner_busy = d.owner_needs_it && !d.settings.block;
  return entry;
}

void expect_arrival(Daemon& d) {
  if (d.scan_timer.is_quiet()) d.memory = memory_now();
  d.scan_timer.note_activity();
}

bool moves_for_load(const Daemon& d, const VisitorKey& key) {
  const auto move = d.moving.find(key);
  return move != d.moving.end() && move->second.purpose == MoveFor::load;
}

cluster::Refused whose(Daemon& d, const VisitorKey& key) {
  cluster::Refused process{key.home, 0, key.pid};
  if (const auto own = d.processes.all().find(key.pid); key.home == d.config.name && own != d.processes.all().end())
    process.uid = own->second.uid;
  else if (const auto guest = d.visitors.all().find(key); guest != d.visitors.all().end())
    process.uid = guest->second.uid;
  return process;
}

std::string node_name(const Daemon& d, u32 id) {
  if (id == d.config.id) return d.config.name;
  const cluster::Seen* seen = d.window.find(id);
  return seen == nullptr ? fmt::format("node {}", id) : seen->entry.name;
}

std::string node_meant_by(const Daemon& d, const std::string& given) {
  std::vector<std::string> names;
  if (const auto address = cluster::parse_ip_address(given)) {
    if (cluster::ip_address_of(d.config.listen) == *address) names.push_back(d.config.name);
    for (const auto& [id, seen] : d.window.all())
      if (cluster::ip_address_of(seen.entry.endpoint) == *address) names.push_back(seen.entry.name);
  }
  return names.size() == 1 ? names.front() : short_node_name(given);
}

bool is_this_node(const Daemon& d, const std::string& name_or_id) {
  return name_or_id == d.config.name || name_or_id == std::to_string(d.config.id);
}

std::string unknown_node(const std::string& given) {
  return fmt::format("no node {} is known here (see omctl nodes)", given);
}

bool speaks_with_us(const Daemon& d, const cluster::NodeEntry& node) {
  const auto problem = d.problems.find(node.endpoint);
  return problem == d.problems.end() || problem->second.text.empty();
}

std::string without_arguments(const std::string& command) { return command.substr(0, command.find(' ')); }

bool may_administer(uid_t asker) { return asker == 0 || asker == geteuid(); }

Json not_an_administrator(std::string_view what) {
  return refusal(fmt::format("only root and the user who runs this homed may {}", what), ErrorCode::not_permitted);
}

bool may_command(Daemon& d, const VisitorKey& process, const Asker& asker) {
  if (process.home != d.config.name) return may_administer(asker.uid);
  const auto owner = owner_in(read_status(process.pid));
  return owner && may_command(asker, *owner);
}

std::string policy_names() {
  std::string names;
  for (const cluster::Policy& policy : cluster::policies())
    names += (names.empty() ? "" : ", ") + std::string(policy.name);
  return names;
}

// The work runs up to its first wait before this returns, so a caller must not be iterating over what it may erase.
void spawn(Daemon& d, std::string what, awaitable<void> work) {
  asio::co_spawn(d.io, std::move(work), [what = std::move(what)](std::exception_ptr failure) {
    if (!failure) return;
    try {
      std::rethrow_exception(failure);
    } catch (const std::exception& e) {
      log("{}: {}", what, e.what());
    }
  });
}

}  // namespace omig
