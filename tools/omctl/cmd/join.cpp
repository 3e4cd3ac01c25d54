// SPDX-License-Identifier: Apache-2.0
#include <fmt/format.h>

#include "homed/cluster/map_file.h"
#include "lib/base/typed_text.h"
#include "lib/link/identity.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/commands.h"
#include "tools/omctl/cmd/map.h"

namespace omig {

int join_main(const cli::Words& words) {
  CLI::App app{"bring this node into the cluster of another one", "omctl join"};
  std::string where, machine;
  bool json = false;
  app.add_option("TOKEN|HOST", where,
                 "what omctl cluster invite has printed there; or, for a node that has been in that cluster before, "
                 "one of its nodes: address or name, and :PORT if it is not 7946")
      ->required();
  app.add_option("--machine", machine, "derive this node's key from the token and this text, for a node without a disk")
      ->type_name("TEXT");
  cli::json_flag(app, json);
  cli::example(app, "  omctl join omig-10.1.1.100:7946-5f0c...-91ab...\n  omctl join node1.example.org");
  if (const auto end = cli::parse(app, words)) return *end;
  where = std::string(trim_spaces(where));
  nlohmann::json request{{"op", "join"}};
  // A host may be called omig-1. A token has a dash after its port, and must not be sent to a name server.
  if (where.starts_with(kTokenPrefix) &&
      (where.find('-', where.find(':')) != std::string::npos || !look_up_endpoint(where))) {
    request["token"] = where;
    if (!machine.empty()) request["machine"] = machine;
  } else {
    // A name is looked up here and not in homed, which has no time to wait for DNS.
    const auto at = look_up_endpoint(where);
    if (!at) {
      say_reason(
          fmt::format("{} is neither a join token nor a host with an address; create a token with `omctl cluster "
                      "invite` on the founding node",
                      where));
      return 1;
    }
    request["member"] = at->text();
  }
  const auto answer = ask_homed(request);
  if (!answer) return 1;
  if (json) print_json(*answer);
  if (!answer->value("ok", false)) return refused(*answer);
  if (json) return 0;
  say_replaced_keys(answer->value("replaced_keys", ""));
  if (answer->contains("warning")) say_reason(text_field(*answer, "warning"));
  if (answer->contains("nodes"))
    print_line("node {} at {}; {} nodes are known", answer->value("id", 0), answer->value("address", ""),
               answer->value("nodes", 0));
  else
    print_line("node {} at {}, by its map", answer->value("id", 0), answer->value("address", ""));
  return 0;
}

int leave_main(const cli::Words& words) {
  CLI::App app{"bring own processes home, send guests home, and leave the cluster", "omctl leave"};
  bool json = false;
  cli::json_flag(app, json);
  cli::example(app, "  omctl leave && poweroff\n  omctl join node1    # back again");
  if (const auto end = cli::parse(app, words)) return *end;
  return leave_cluster(true, json);
}

}  // namespace omig
