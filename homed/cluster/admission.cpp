// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/admission.h"

#include "homed/node/node.h"
#include "homed/process/guest_limits.h"

namespace omig {
namespace {

using cluster::UnfitFor;

// A process of this node that borrows memory is a guest here, but none that the node's limits are meant for. Any member
// can name one, so only those count that can really send it.
bool is_own_borrower(Daemon& d, const std::string& asker, const VisitorKey& key) {
  const auto own = d.processes.all().find(key.pid);
  return key.home == d.config.name && own != d.processes.all().end() && d.hooks.borrows(key.pid) &&
         (asker == d.credentials.fingerprint() || is_guest_of(d, own->second, asker));
}

}  // namespace

// A program's own request names its one version.
wire::Versions versions_in(const Json& request) {
  const u32 newest = field<u32>(request, "version", 0);
  return {field<u32>(request, "oldest_version", newest), newest};
}

bool is_guest_of(const Daemon& d, const Process& process, const std::string& fingerprint) {
  if (process.where != Where::away) return false;
  if (process.node == d.config.name) return fingerprint == d.credentials.fingerprint();
  const cluster::Seen* const node = d.window.find(process.node);
  return node != nullptr && node->entry.identity == fingerprint;
}

std::optional<NotAdmitted> why_not_admitted(Daemon& d, cluster::Form form, const std::string& asker,
                                            const Json& request) {
  const std::string& name = d.config.name;
  if (!versions_in(request).meet(wire::kSpoken)) return NotAdmitted{wire::version_mismatch(name), UnfitFor::everyone};
  const VisitorKey key{text_field(request, "home"), field<i32>(request, "pid", 0)};
  const auto rss_bytes = field<u64>(request, "rss_bytes", 0);
  // A node of an earlier release does not say it of a guest that moves on; then our host does, when it asks again.
  const auto uid = field<uid_t>(request, "uid", geteuid());
  // A member that is rootless too has one user, who may have another number there.
  const cluster::Seen* const its_home = d.window.find(key.home);
  if (geteuid() != 0 && uid != geteuid() && (its_home == nullptr || !its_home->entry.is_rootless))
    return NotAdmitted{fmt::format("{} serves only user {}: its homed does not run as root", name, geteuid()),
                       UnfitFor::user};
  // A map says who belongs here, guests included.
  if (form == cluster::Form::map && key.home != name && its_home == nullptr)
    return NotAdmitted{
        fmt::format("{} knows no node {}: it is not in its map, or was not heard of yet", name, key.home),
        UnfitFor::now};
  if (!is_own_borrower(d, asker, key)) {
    if (d.settings.block)
      return NotAdmitted{fmt::format("{} takes no guests (block); run omctl set block off there", name), UnfitFor::now};
    const std::optional<uid_t> owner = request.contains("uid") ? std::optional(uid) : std::nullopt;
    if (auto limit = limit_reached(d, key.home, owner, rss_bytes)) return NotAdmitted{*limit, UnfitFor::now};
  }
  if (auto lack = lack_of_memory(d, key, rss_bytes)) return NotAdmitted{*lack, UnfitFor::now};
  if (const auto flags = request.find("cpu_flags"); flags != request.end() && flags->is_array()) {
    for (const Json& flag : *flags)
      if (flag.is_string() && !std::ranges::binary_search(cpu_flags(), flag.get<std::string>()))
        return NotAdmitted{fmt::format("missing CPU feature {} on {}", flag.get<std::string>(), name),
                           UnfitFor::everyone};
  }
  return std::nullopt;
}

}  // namespace omig
