// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/overridden_flags.h"

#include <fmt/format.h>

#include <algorithm>
#include <vector>

namespace omig {

std::string overridden_flags(const cluster::Membership& asked, bool listen_given, const cluster::Membership& stored,
                             const std::string& file) {
  using cluster::Form;
  const bool has_map = asked.form == Form::map;
  std::vector<std::string> flags;
  if (has_map && (stored.form != Form::map || stored.map.text() != asked.map.text())) flags.emplace_back("the map");
  if (!has_map && asked.id != stored.id) flags.push_back(fmt::format("--id {}", asked.id));
  if (listen_given && asked.listen != stored.listen) flags.push_back("--listen " + asked.listen.text());
  for (const Endpoint& peer : asked.peers)
    if (!has_map && peer != stored.listen && !std::ranges::contains(stored.peers, peer))
      flags.push_back("--peer " + peer.text());
  if (flags.empty()) return "";
  const char* const origin = stored.form == Form::map     ? "omctl map load"
                             : stored.form == Form::alone ? "omctl leave"
                                                          : "omctl join";
  return fmt::format(
      "ignoring {}, because `{}` has stored that this is node {} at {}; to use the command line instead, stop homed, "
      "remove {} and start it again{}",
      fmt::join(flags, " and "), origin, stored.id, stored.listen.text(), file,
      has_map || !asked.peers.empty() ? "" : ", then run `omctl join HOST`");
}

}  // namespace omig
